"""Copies of the applications in `applications/`, and the parts of a report that these tests compare."""

import shutil
from pathlib import Path

from tests.sweep.sample_project import PytestRun, SampleProject

APPLICATIONS = Path(__file__).with_name("applications")
WITH_DJANGO = ("-p", "django", "--ds=garden.settings")


def project_in(directory: Path, *, redis_port: int = 0, postgresql_port: int = 0) -> SampleProject:
    project = SampleProject(directory, redis_port, postgresql_port)
    shutil.copytree(APPLICATIONS, project.path, dirs_exist_ok=True)
    return project


def name_of(finding: dict) -> str:
    """Return the last word of a finding's route, or else of its test."""
    route = finding["site"]["endpoint"]
    return route.rpartition("/")[2] if route else finding["test"].rpartition("::test_")[2]


def verdicts(run: PytestRun, section: str = "groups") -> set[tuple[str, str]]:
    return {
        (name_of(finding), finding["kind"]) for group in run.report[section] for finding in group["findings"]
    }


def finding_of(run: PytestRun, name: str) -> dict:
    groups = run.report["groups"] + run.report["notes"]
    (finding,) = [finding for group in groups for finding in group["findings"] if name_of(finding) == name]
    return finding


def accounts(run: PytestRun) -> dict[tuple[str, str], str]:
    """Return the status of each write, by the last word of its operation and by its label."""
    return {
        (write["operation"].rpartition("/")[2].rpartition("::test_")[2], write["site"]["label"]): write[
            "status"
        ]
        for write in run.report["writes"]
    }
