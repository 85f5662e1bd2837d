"""The JSON and JUnit reports, and what happens when a report cannot be written."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree as ET

import msgspec
import pytest

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.sweep.output.accepted import add_accepted
from cutheal.harness.sweep.output.caveats import CaveatKind
from cutheal.harness.sweep.output.files import UnwritableFile, write_file
from cutheal.harness.sweep.output.publish import OutputOptions, check_output_options
from cutheal.harness.sweep.results import AdviceKind, FindingKind, RequestOutcome, SiteStatus, SweepResult
from cutheal.output.masking import learn
from tests.pages import ROOT
from tests.sweep.output.samples import UNTRUSTED, finding, full_sweep, published, sweep


def field_names(value: object) -> Iterator[str]:
    if isinstance(value, dict):
        yield from value
        value = list(value.values())
    if isinstance(value, list):
        for member in value:
            yield from field_names(member)


def junit_suite(result: SweepResult, directory: Path) -> ET.Element:
    published(result, junit_path=directory / "junit.xml", accepted_path=directory / "accepted.toml")
    return ET.parse(directory / "junit.xml").getroot()[0]


def test_json_holds_the_whole_result_and_marks_new_findings(tmp_path: Path) -> None:
    add_accepted(tmp_path / "accepted.toml", [finding("release")])
    path = tmp_path / "new" / "directory" / "sweep.json"
    published(full_sweep(), json_path=path, accepted_path=tmp_path / "accepted.toml")
    report = json.loads(path.read_text())
    assert (report["format"], report["new_findings"]) == ("cutheal sweep 1", 2)
    assert [member["is_new"] for member in report["groups"][0]["findings"]] == [True, False]
    assert msgspec.convert(report, SweepResult) == full_sweep()


def test_json_keeps_untrusted_text_unchanged(tmp_path: Path) -> None:
    published(full_sweep(UNTRUSTED), json_path=tmp_path / "sweep.json")
    report = json.loads((tmp_path / "sweep.json").read_bytes())
    assert report["sites"][0]["site"]["frames"][0]["function"] == UNTRUSTED


def test_every_json_field_and_value_is_documented(tmp_path: Path) -> None:
    published(full_sweep(), json_path=tmp_path / "sweep.json")
    names = set(field_names(json.loads((tmp_path / "sweep.json").read_text())))
    names |= {*SweepFault, *FindingKind, *AdviceKind, *SiteStatus, *RequestOutcome, *CaveatKind}
    section = (ROOT / "docs/reference/file-formats.md").read_text().partition("\n## Sweep reports\n")[2]
    assert names - set(re.findall(r"`(\w+)`", section)) == set()


def test_junit_fails_new_causes_has_errors_for_gaps_and_skips_what_is_accepted(tmp_path: Path) -> None:
    add_accepted(tmp_path / "accepted.toml", [finding("restock")])
    suite = junit_suite(full_sweep(), tmp_path)
    outcomes = {case.attrib["name"].split()[0]: [child.tag for child in case] for case in suite}
    assert outcomes == {
        "reserve": ["failure"],
        "restock": ["skipped"],
        "count": [],
        "unconfirmed": ["error"],
        "out_of_time": ["error"],
        "left_out_test": ["error"],
    }
    assert [suite.get(name) for name in ("tests", "failures", "errors", "skipped")] == ["6", "1", "3", "1"]
    assert finding("reserve").reproduce in suite.findtext("testcase/failure", "")
    assert finding("release").fault.id in suite.findtext("testcase/failure", "")


@pytest.mark.parametrize("result", [sweep(), sweep([finding("reserve")], is_interrupted=True)])
def test_junit_has_an_error_if_the_sweep_tried_nothing_or_was_interrupted(
    tmp_path: Path, result: SweepResult
) -> None:
    assert junit_suite(result, tmp_path).get("errors") == "1"


def test_junit_is_well_formed_with_untrusted_text(tmp_path: Path) -> None:
    assert "]]>" in junit_suite(full_sweep(UNTRUSTED), tmp_path).findtext("testcase/failure", "")


@pytest.mark.parametrize("name", [".", "file/sweep.json", "accepted.toml", "link.toml"])
def test_an_unusable_path_is_refused_before_the_sweep(tmp_path: Path, name: str) -> None:
    (tmp_path / "file").touch()
    (tmp_path / "link.toml").symlink_to("accepted.toml")
    with pytest.raises(UnwritableFile, match=re.escape(str(tmp_path))):
        check_output_options(
            OutputOptions(json_path=tmp_path / name, accepted_path=tmp_path / "accepted.toml")
        )


def test_only_an_earlier_report_is_replaced(tmp_path: Path) -> None:
    paths = {"json_path": tmp_path / "sweep.json", "html_path": tmp_path / "index.html"}
    published(full_sweep(), **paths)
    check_output_options(OutputOptions(*paths.values()))
    paths["html_path"].write_text("my site")
    with pytest.raises(UnwritableFile, match=r"index\.html"):
        check_output_options(OutputOptions(*paths.values()))


def test_junit_and_the_job_summary_show_no_secret(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(tmp_path / "summary"))
    leaking = finding("reserve")
    site = msgspec.structs.replace(leaking.site, label="GET redis://:HIDDEN@db")
    leaking = msgspec.structs.replace(leaking, site=site)
    output = published(sweep([leaking]), junit_path=tmp_path / "junit.xml").output
    for text in (output, (tmp_path / "junit.xml").read_text(), (tmp_path / "summary").read_text()):
        assert ("redis://:***@db" in text, "HIDDEN" in text) == (True, False)


def test_no_report_shows_a_secret_that_the_run_has_learned(tmp_path: Path) -> None:
    learn("correct&horse-battery")
    leaking = finding("reserve")
    site = msgspec.structs.replace(leaking.site, label="POST /hooks/correct&horse-battery")
    paths = {"json_path": tmp_path / "sweep.json", "html_path": tmp_path / "sweep.html"}
    published(sweep([msgspec.structs.replace(leaking, site=site)]), **paths)
    for text in map(Path.read_text, paths.values()):
        assert ("/hooks/***" in text, "horse" in text) == (True, False)
    assert json.loads(paths["json_path"].read_text())["new_findings"] == 1


def test_checking_the_options_creates_nothing(tmp_path: Path) -> None:
    check_output_options(OutputOptions(tmp_path / "a/b.json", accepted_path=tmp_path / "c.toml", accept=True))
    assert list(tmp_path.iterdir()) == []


def test_a_report_that_cannot_be_written_does_not_cost_the_others(tmp_path: Path) -> None:
    (tmp_path / "sweep.json").mkdir()
    outcome = published(full_sweep(), json_path=tmp_path / "sweep.json", html_path=tmp_path / "sweep.html")
    assert outcome.new_findings == 3
    assert f"cannot write {tmp_path / 'sweep.json'}" in outcome.output
    assert sorted(path.name for path in tmp_path.iterdir()) == ["sweep.html", "sweep.json"]


def test_links_and_pipes_are_written_through_and_not_replaced(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to("target")
    write_file(tmp_path / "link", "report")
    assert (tmp_path / "target").read_text() == "report"
    os.mkfifo(tmp_path / "pipe")
    with os.fdopen(os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK)) as reader:
        write_file(tmp_path / "pipe", "report")
        assert reader.read() == "report"


def test_the_outputs_do_not_import_the_cluster_harness() -> None:
    """It takes several times as long to import as pytest does."""
    code = "import sys, cutheal.harness.sweep.output.publish; print(*sys.modules)"
    modules = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout
    assert "cutheal.harness.cluster" not in modules.split()
