"""The CI script, the GitHub workflow and the suite's own configuration keep their promises."""

import configparser
import re
import shutil
import socket
import subprocess
from socketserver import BaseRequestHandler, TCPServer

import pytest

from cutheal.fixtures.configuration import requirement_ids
from tests import skip_policy
from tests.pages import ROOT
from tests.slow_examples import SLOW_RECIPES
from tests.suites import FURTHER, QUICK, SUITES, TESTPATHS, USUAL

SCRIPT = ROOT / ".ci" / "run"


def steps(*options):
    return subprocess.check_output(["bash", SCRIPT, *options, "--list"], text=True).split()


def files_with_tests(directory):
    """Return the files that pytest collects by default."""
    return [*directory.rglob("test_*.py"), *directory.rglob("*_test.py")]


def suites_of(path, marks):
    def is_in(paths):
        return any(path.is_relative_to(ROOT / each) for each in paths)

    return [s for s in SUITES.values() if s.marks == marks and is_in(s.paths) and not is_in(s.left_out)]


def test_ci_begins_with_the_readmes_test_command():
    command = re.search(r"^step_test\(\) \{\n +counted (.*)\n\}", SCRIPT.read_text(), re.MULTILINE)[1]
    assert command in (ROOT / "README.md").read_text().splitlines()
    assert steps()[0] == "test"


def test_plain_tox_runs_the_same_pytest_as_the_readmes_command():
    tox = configparser.ConfigParser()
    tox.read(ROOT / "tox.ini")
    default = tox[f"testenv:{tox['tox']['env_list']}"]
    command = default.get("commands", tox["testenv"]["commands"]).replace("{posargs}", '"$@"')
    assert (ROOT / "tests" / "run").read_text().endswith(f"/{command}\n")


def test_the_full_run_contains_the_usual_one():
    usual = steps()
    assert steps("--all")[: len(usual)] == usual


def test_every_test_belongs_to_one_suite_that_ci_runs():
    """The step `test` runs the quick suite, and the step `macos` its own directory."""
    files = [path for directory in ("tests", "examples") for path in files_with_tests(ROOT / directory)]
    files = [path for path in files if not path.is_relative_to(ROOT / "tests/macos")]
    assert [path for path in files if len(suites_of(path, USUAL)) != 1] == []
    assert [path for path in files if len(suites_of(path, FURTHER)) != 1] == []
    assert SUITES.keys() - set(steps("--all")) == {"quick"}


def test_every_listed_path_exists():
    """pytest ignores a missing entry of `testpaths`, so a renamed directory would leave the quick suite."""
    paths = [*TESTPATHS, *(f"examples/test_{name}.py" for name in SLOW_RECIPES)]
    assert [path for path in paths if not list(ROOT.glob(path))] == []


def test_the_quick_suite_has_a_test_of_every_requirement():
    quick = [path.read_text() for name in QUICK for path in files_with_tests(ROOT / name)]
    marks = re.findall(r"mark\.requirement\((.*?)\)", "".join(quick))
    assert set(requirement_ids.ALL) - set(re.findall(r"R\w+", " ".join(marks))) == set()


def test_every_suite_has_a_described_tox_environment():
    tox = (ROOT / "tox.ini").read_text()
    assert [
        name for name in SUITES if not re.search(rf"^ +{name}: |:{name}\]\ndescription", tox, re.MULTILINE)
    ] == []


def test_github_workflow_runs_everything_on_a_schedule():
    workflow = (ROOT / ".github" / "workflows" / "ci.yml").read_text()
    assert "bash .ci/run $ARGUMENTS" in workflow
    assert "cron:" in workflow
    assert re.search(r"'schedule'.*'--all'", workflow)


@pytest.mark.parametrize(
    ("summary", "status", "result", "total"),
    [
        ("== 7 passed, 2 skipped in 61.00s (0:01:01) ==", 0, "ok", "7 passed, 0 failed, 2 skipped"),
        ("1 failed, 7 passed, 2 errors in 1.00s", 1, "FAILED", "7 passed, 3 failed, 0 skipped"),
    ],
)
def test_a_run_ends_with_its_steps_and_has_the_status_of_its_tests(tmp_path, summary, status, result, total):
    shutil.copytree(SCRIPT.parent, tmp_path / ".ci")
    command = tmp_path / "tests" / "run"
    command.parent.mkdir()
    command.write_text(f"#!/bin/sh\necho '{summary}'\nexit {status}\n")
    command.chmod(0o755)
    ran = subprocess.run(
        ["bash", tmp_path / ".ci" / "run", "test"], capture_output=True, text=True, check=False
    )
    step_row, _, last_line = ran.stdout.splitlines()[-3:]
    assert re.match(rf"test +\d+ s +{result} ", step_row)
    assert (ran.returncode, last_line) == (status, total)


def test_unknown_step_is_rejected_before_any_step_runs():
    result = subprocess.run(["bash", SCRIPT, "shim", "deploy"], capture_output=True, text=True, check=False)
    assert (result.returncode, result.stdout) == (64, "")
    assert "'deploy'" in result.stderr


SKIPS = {
    "in a test": "def test_skips(): pytest.skip('no FUSE')",
    "of a module": "pytest.skip('no FUSE', allow_module_level=True)",
    "in a subtest": "def test_skips(subtests):\n    with subtests.test(): pytest.skip('no FUSE')",
}
HARMLESS = """
def test_expected_skip(): pytest.skip('::1 is not available')
@pytest.mark.xfail
def test_expected_failure(): assert False
"""


@pytest.fixture
def run_with_policy(pytester, monkeypatch):
    def run(source, *arguments, enabled=True):
        monkeypatch.setenv(skip_policy.VARIABLE, "1" if enabled else "0")
        pytester.makepyfile(policy=(ROOT / "tests" / "skip_policy.py").read_text())
        pytester.makeconftest("import policy\ndef pytest_configure(config): policy.install(config)")
        pytester.makepyfile(test_subject=f"import pytest\n{source}", test_other="def test_passes(): pass")
        monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
        return pytester.runpytest_subprocess("-p", "xdist.plugin", *arguments)

    return run


def test_unexpected_skips_on_xdist_workers_fail_the_run(run_with_policy, pytester):
    for number, source in enumerate(SKIPS.values()):
        pytester.makepyfile(**{f"test_skip_{number}": f"import pytest\n{source}"})
    result = run_with_policy("", "-n1")
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    listed = re.findall(r"^test_skip_(\d)\.py\S*: no FUSE$", result.stdout.str(), re.MULTILINE)
    assert len(listed) == len(SKIPS)


def test_expected_skips_and_expected_failures_pass(run_with_policy):
    assert run_with_policy(HARMLESS).ret == pytest.ExitCode.OK


def test_skips_pass_without_the_variable(run_with_policy):
    assert run_with_policy(SKIPS["in a test"], enabled=False).ret == pytest.ExitCode.OK


@pytest.mark.parametrize(("error", "is_printed"), [(BrokenPipeError, False), (KeyError, True)])
def test_servers_in_tests_print_all_errors_except_disconnects(capsys, error, is_printed):
    class Failing(BaseRequestHandler):
        def handle(self):
            raise error

    with TCPServer(("127.0.0.1", 0), Failing) as server, socket.create_connection(server.server_address):
        server.handle_request()
    assert ("Traceback" in capsys.readouterr().err) == is_printed
