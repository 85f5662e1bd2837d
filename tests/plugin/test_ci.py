"""Output for CI servers: the JUnit file, GitHub workflow commands, and test IDs that contain `@`."""

import re
from html import unescape
from pathlib import Path
from urllib.parse import unquote
from xml.etree import ElementTree as ET

import pytest

from cutheal.fixtures.reporting.rerun import without_group
from tests.plugin.conftest import InnerRun

FAILS = """
@pytest.mark.requirement("R9")
def test_fails(cluster):
    assert cluster.nodes == []
"""

OF_A_TEST = {"skipped", "error", "failure", "system-out", "system-err"}
"""What pytest writes into a test and junit-10.xsd has there, the schema that Jenkins' plugin checks."""


def test_failures_reach_the_index_junit_file_and_github_summary(
    fake_run: InnerRun, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The JUnit file is valid XML whatever a test prints, and only the suite has properties.

    GitHub removes generated images from a job summary, so the timeline there is plain text.
    """
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(fake_run.pytester.path / "summary"))
    test = r"""
        @pytest.mark.parametrize("tea", ["<b>green", "a bell \a, half a pair \ud800"])
        def test_fails(cluster, tea):
            assert [tea] == ["white"]
        """
    fake_run("--bundles=kept", "--junit-xml=junit.xml", "-n1", test=test)
    kept = fake_run.pytester.path / "kept"
    links = re.findall(r'<h2><a href="([^"]+)">([^<]*)', (kept / "index.html").read_text())
    assert unescape(links[0][1]).startswith("[tea] was ['<b>green'], ")
    pages = [str(kept / unquote(link)) for link, _ in links]
    assert len([page for page in pages if Path(page).is_file()]) == 2
    junit = ET.parse(fake_run.pytester.path / "junit.xml")
    assert {part.tag for test in junit.iter("testcase") for part in test} <= OF_A_TEST
    properties = [tuple(each.attrib.values()) for each in junit.iterfind("testsuite/properties/property")]
    assert properties == [("cutheal_report", page) for page in pages]
    summary = (fake_run.pytester.path / "summary").read_text()
    assert set(re.findall(r"<(\w+)", summary)) == {"h3", "p", "code", "pre"}
    assert summary.count("isolate s1") == 2


def test_legacy_junit_families_get_properties_on_each_test(fake_run: InnerRun) -> None:
    fake_run("--junit-xml=junit.xml", test=FAILS, ini="junit_family = xunit1")
    junit = ET.parse(fake_run.pytester.path / "junit.xml")
    properties = [tuple(each.attrib.values()) for each in junit.iterfind(".//testcase/properties/property")]
    [page] = fake_run.pytester.path.glob(".pytest_cache/d/cutheal/*/report.html")
    assert {("requirement", "R9"), ("cutheal_report", str(page))} <= {*properties}


@pytest.mark.parametrize("has_git", [True, False])
def test_github_annotation_uses_the_path_in_the_repository(
    fake_run: InnerRun, monkeypatch: pytest.MonkeyPatch, has_git: bool
) -> None:
    """pytest's rootdir may be a subdirectory. Without `.git`, the workspace is the repository root."""
    repository = fake_run.pytester.path
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_WORKSPACE", str(repository.parent if has_git else repository))
    if has_git:
        fake_run.pytester.mkdir(".git")
    fake_run.prepare(test=FAILS)
    (fake_run.pytester.mkdir("shop") / "test_orders.py").write_text("def test_fails(cluster): assert False")
    result = fake_run("--rootdir=shop", "shop/test_orders.py")
    place = "file=shop/test_orders.py,line=1,title=test_orders.py%3A%3Atest_fails"
    result.stdout.fnmatch_lines([f"::error {place}::assert False; report: */report.html"])


@pytest.mark.parametrize(
    ("nodeid", "name"),
    [
        ("@shop/test_a.py::test_a", "@shop/test_a.py::test_a"),
        ("@shop/test_a.py::test_a@slow", "@shop/test_a.py::test_a"),
        ("test_a.py::test_a[b@c]", "test_a.py::test_a[b@c]"),
        ("test_a.py::test_a[b@c]@slow", "test_a.py::test_a[b@c]"),
    ],
)
def test_xdist_group_suffix_is_removed_from_test_ids(nodeid: str, name: str) -> None:
    assert without_group(nodeid) == name


def test_rerun_command_finds_a_test_in_a_directory_with_an_at_sign(fake_run: InnerRun) -> None:
    """pytest reads an argument that begins with `@` as a file, and xdist uses `@` for groups."""
    directory = fake_run.pytester.mkdir("@shop")
    marks = "import pytest\npytestmark = [pytest.mark.xdist_group('slow'), pytest.mark.requirement('R9')]"
    (directory / "test_orders.py").write_text(f"{marks}\ndef test_fails(cluster): assert False")
    result = fake_run("-n1", "--dist=loadgroup", "--requirements=R9", "./@shop/test_orders.py")
    again = "./@shop/test_orders.py::test_fails"
    result.stdout.fnmatch_lines([f"run it again: * pytest {again} *"])
    assert "R9   @shop/test_orders.py::test_fails: 1 failed" in result.stdout.lines
    fake_run(again).assert_outcomes(failed=1)


LOGS_WORKFLOW_COMMANDS = r"""
import sys, warnings
from cutheal import Command, ForeignProgram

LOG = "::stop-commands::token\n  ::error::from a log\nprogress\r::add-mask::a\nlater ##[error]older syntax"
DIES = ForeignProgram(Command([sys.executable, "-c", f"print({LOG!r}); raise SystemExit(3)", "{port}"]))

@pytest.mark.cluster(nodes=1, program=DIES)
def test_in_setup(cluster): pass

@pytest.mark.filterwarnings("default")
def test_in_call(cluster_factory):
    print(LOG)
    warnings.warn(LOG)
    cluster_factory(nodes=1, program=DIES)
"""


@pytest.mark.parametrize("workers", ["-n0", "-n1"])
def test_node_output_is_never_a_workflow_command(
    inner: InnerRun, monkeypatch: pytest.MonkeyPatch, workers: str
) -> None:
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("CI", "true")  # pytest then prints whole messages in its short summary
    result = inner(workers, "--showlocals", test=LOGS_WORKFLOW_COMMANDS)
    result.assert_outcomes(errors=1, failed=1)
    commands = [line for line in result.outlines if line.lstrip().startswith("::") or "##[" in line]
    assert [line.partition(",")[0] for line in commands] == ["::error file=test_inner.py"] * 2
    assert "from a log" in result.stdout.str()
