"""Divides the tests into suites, and runs one of them.

    python -m tests.suites NAME [PYTEST OPTIONS]

A test belongs to the first suite that takes it, so no test runs twice. A suite selects by paths and marks,
so the name of a test does not matter. Each suite has an environment in tox.ini, and `.ci/run` says at which
level it runs.
"""

import os
import sys
import tomllib
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent
TESTPATHS = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["pytest"]["ini_options"]["testpaths"]

HEAVY_SERVERS = "-n 3 --dist loadscope --links embedded"
"""The tests of a class share a cluster, and few such clusters fit on a machine."""

WAITING_TESTS = "-n 4 --dist worksteal --links embedded"
"""Each test has a small cluster of its own, and mostly waits, so the workers share the tests of one file."""

USUAL_SCENARIO = "late_messages"
"""Each recipe has this one scenario in the suite `servers`."""
FURTHER_SCENARIO = "further_scenario"
"""Stands for a mark on a recipe's other scenarios. Users copy the recipes, so these have no marks of ours."""


@dataclass(frozen=True)
class Suite:
    paths: Sequence[str]
    marks: Sequence[set[str]] = (set(),)
    """It takes only the tests that have all the marks in one of these sets."""
    options: str = "-n 4 --links toxiproxy"

    def takes(self, file: str, marks: Collection[str]) -> bool:
        is_below = any(file == path or file.startswith(f"{path}/") for path in self.paths)
        return is_below and any(required.issubset(marks) for required in self.marks)


SUITES = {
    # These suites take single files or marked tests out of the directories of those further down.
    "deterministic": Suite(
        ["tests/machine/deterministic/test_boot.py", "tests/machine/deterministic/test_determinism.py"]
    ),
    "versions": Suite(
        [
            "tests/systems/test_versions.py",
            "examples/test_couchdb.py",
            "examples/test_nats_power.py",
            "examples/test_nats_upgrade.py",
        ],
        options=HEAVY_SERVERS,
    ),
    "failovers": Suite(
        ["tests/systems"],
        marks=[{"essential"}, {"drill", "common_system"}],
        options=HEAVY_SERVERS,
    ),
    "queues": Suite(
        ["tests/systems/test_worker_queues.py", "examples/test_celery_drill.py"], options=WAITING_TESTS
    ),
    "crashes": Suite(
        ["tests/systems/test_crash_scenarios.py", "tests/replication/test_crash_scenarios.py"],
        marks=[{"slow"}],
        options="-n 2 --dist worksteal --links embedded",  # More workers would leave time for fewer points.
    ),
    "long": Suite(
        [
            "tests/systems/test_long_scenarios.py",
            "tests/replication/test_long_scenarios.py",
            "tests/replication/test_brief_faults.py",
        ],
        marks=[{"slow"}],
        options="-n 3 --dist worksteal --links embedded",
    ),
    "stores": Suite(
        ["tests/systems/test_replication.py", "tests/systems/test_members.py"],
        marks=[{"slow"}],
        options=WAITING_TESTS,
    ),
    "systems": Suite(["tests/systems"], marks=[{"systems"}], options=HEAVY_SERVERS),
    "frameworks": Suite(
        ["tests/sweep/rules", "tests/sweep/in_process/test_sql_clients.py"], marks=[{"frameworks"}]
    ),
    "released": Suite(
        ["tests/released", "tests/fixtures/test_pages.py"], options="-n 4 --dist load --links toxiproxy"
    ),
    "replication": Suite(
        [
            "tests/replication/test_correct_stores.py",
            "tests/replication/test_members.py",
            "tests/replication/test_nodecore.py",
            "tests/replication/test_planted_bugs.py",
            "examples/test_alertmanager.py",
            "examples/test_devpi.py",
            "examples/test_pycrdt.py",
        ],
        marks=[{"slow"}, {FURTHER_SCENARIO}],
        options="-n 4 --dist worksteal --links toxiproxy",
    ),
    "slow": Suite(["tests", "examples"], marks=[{"slow"}]),
    "quick": Suite(
        [str(path.relative_to(ROOT)) for pattern in TESTPATHS for path in sorted(ROOT.glob(pattern))]
    ),
    "containers": Suite(["tests/cluster/mixed", "tests/programs/containers"]),
    # These suites take what is left of whole packages.
    "servers": Suite(["examples", "tests/cluster/drills", "tests/systems"]),
    "clusters": Suite(
        ["tests/cluster", "tests/link", "tests/machine", "tests/network", "tests/nodecore", "tests/programs"]
    ),
    "tools": Suite(
        [
            "tests/cli",
            "tests/fixtures",
            "tests/interactive",
            "tests/line_coverage",
            "tests/load",
            "tests/mutants",
            "tests/packaging",
            "tests/replication",
            "tests/report",
            "tests/search",
            "tests/soak",
            "tests/workload",
        ]
    ),
    "sweeps": Suite(["tests/sweep"]),
    "macos": Suite(["tests/macos"]),  # `python -m tests.macos` runs it, and repeats tests of other suites.
}


def suite_of(file: str, marks: Collection[str] = ()) -> str | None:
    return next((name for name, suite in SUITES.items() if suite.takes(file, marks)), None)


def suite_of_item(item: pytest.Item) -> str | None:
    file = item.nodeid.partition("::")[0]
    marks = {mark.name for mark in item.iter_markers()}
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    if file.startswith("examples/") and parameters.get("scenario", USUAL_SCENARIO) != USUAL_SCENARIO:
        marks.add(FURTHER_SCENARIO)
    return suite_of(file, marks)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--suite", choices=SUITES, help="deselect the tests that belong to other suites")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    selected, deselected = [], []
    for item in items:
        (selected if suite_of_item(item) == config.getoption("suite") else deselected).append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = selected


def main(name: str = "", *options: str) -> None:
    if name not in SUITES:
        sys.exit(f"Unknown suite {name!r}. The suites are: {' '.join(SUITES)}")
    suite = SUITES[name]
    selection = ["-p", "tests.suites", f"--suite={name}", "-m", ""]  # pyproject.toml deselects slow tests.
    program = Path(sys.executable).with_name("pytest")
    os.chdir(ROOT)
    os.execv(program, [program, *selection, *suite.options.split(), *suite.paths, *options])


if __name__ == "__main__":
    main(*sys.argv[1:])
