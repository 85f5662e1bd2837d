"""What the sweeps of releases 0.9 and 0.10 wrote still works, although the rules have changed.

`sweeps/` has the accepted file and the JSON report that a release wrote for applications of
`tests/sweep/rules`, with `--cutheal-sweep-accept --cutheal-sweep-json=report.json`. Only `root` and the white
space have been changed.
"""

import json
import shutil
from pathlib import Path

import pytest

from tests.released.test_sweep import fields_of
from tests.sweep.rules.projects import WITH_DJANGO, name_of, project_in
from tests.sweep.sample_project import PytestRun

for library in ("flask", "sqlalchemy", "pytest_django"):
    pytest.importorskip(library)
pytestmark = [pytest.mark.slow, pytest.mark.takes_long]

RECORDED = Path(__file__).parent / "sweeps"
RELEASES = {"hotel": "2d074c59", "garden": "2d074c59", "club": "8251a5ab"}
OPTIONS = {"hotel": (), "garden": WITH_DJANGO, "club": WITH_DJANGO}
FALSE_ALARMS = ("french", "compressed", "visit", "visited", "cached")
"""These routes are correct. Their findings no longer appear."""


def released_sweep(suite: str) -> PytestRun:
    return PytestRun(0, "", json.loads((RECORDED / RELEASES[suite] / suite / "report.json").read_text()))


def true_findings(suite: str) -> list[dict]:
    return [finding for finding in released_sweep(suite).findings if name_of(finding) not in FALSE_ALARMS]


@pytest.mark.parametrize("suite", OPTIONS)
def test_accepted_findings_stay_accepted_and_the_report_keeps_its_fields(tmp_path, suite):
    project = project_in(tmp_path)
    shutil.copy(RECORDED / RELEASES[suite] / suite / "cutheal-accepted.toml", project.path)
    run = project.sweep(*OPTIONS[suite], f"{suite}_checks.py")
    reported = [item for group in run.report["groups"] + run.report["notes"] for item in group["findings"]]
    accepted = {(name_of(item), item["kind"]) for item in reported if not item["is_new"]}
    new = {(name_of(item), item["kind"]) for item in reported if item["is_new"]}
    released = {(name_of(item), item["kind"]) for item in true_findings(suite)}
    assert (released - accepted, released & new) == (set(), set())
    old_paths, paths = ({path for path, _ in fields_of(each.report)} for each in (released_sweep(suite), run))
    # The release left out a test that counts its queries.
    assert {path for path in old_paths - paths if not path.startswith(".excluded_tests[]")} == set()


@pytest.mark.parametrize("suite", OPTIONS)
def test_released_fault_ids_still_show_their_bugs(tmp_path, suite):
    project = project_in(tmp_path)
    for finding in true_findings(suite):
        assert f"{finding['kind'].replace('_', ' ')}:" in project.reproduce(finding, *OPTIONS[suite]).output
