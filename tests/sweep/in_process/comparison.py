"""Runs the views in `clients/` with one fault each, on a real socket and inside the process."""

import json
import shutil
import xml.etree.ElementTree as ET
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from cutheal.harness.sweep.results import FindingKind
from tests.sweep.sample_project import SampleProject

CLIENTS = Path(__file__).with_name("clients")

Observations = dict[str, dict[str, Any]]
"""By case: the verdict, the status, the types of the exceptions that the view met, and any rows."""


def observe(
    directory: Path,
    arguments: list[str],
    *,
    client: str,
    port: int,
    variants: list[str],
    cases: Iterable[str],
) -> dict[str, Observations]:
    """Run each case in each variant of the test setup, and return the observations by variant."""
    project = SampleProject(directory, redis_port=0)
    shutil.copytree(CLIENTS, project.path, dirs_exist_ok=True)
    (project.path / "shared_fixtures.py").rename(project.path / "conftest.py")
    project.environment |= {
        "CLIENT": client,
        "SERVICE_PORT": str(port),
        "VARIANTS": " ".join(variants),
        "CASES": " ".join(cases),
    }
    project.pytest(*arguments, "--junitxml=junit.xml", "--tb=short")
    runs = [json.loads(line) for line in (project.path / "observed.jsonl").read_text().splitlines()]
    first_runs = dict(reversed(runs))
    observations: dict[str, Observations] = {variant: {} for variant in variants}
    for test in ET.parse(project.path / "junit.xml").iter("testcase"):
        name = test.attrib["name"].partition("[")[2].removesuffix("]")
        variant, case = name.split("-")
        observations[variant][case] = first_runs.get(name, {}) | {"verdict": _verdict(test)}
    return observations


def _verdict(test: ET.Element) -> str | None:
    """Return the kind of finding, or the whole text if the test has failed for another reason."""
    text = "".join(problem.text or problem.tag for problem in test)
    kinds = [kind.value for kind in FindingKind if f"{kind.heading}:" in text]
    return " ".join(kinds) or text or None


def verdicts(observations: Observations) -> dict[str, str | None]:
    return {case: observed["verdict"] for case, observed in observations.items()}
