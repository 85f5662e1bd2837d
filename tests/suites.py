"""Divides the tests into suites, and runs one of them.

    python -m tests.suites NAME [PYTEST OPTIONS]

A test belongs to the first suite that takes it, so no test runs twice. Each suite has an environment in
tox.ini, and `.ci/run` says at which level it runs.
"""

import os
import re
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

START_AND_FAILOVER = r"as_soon_as_it_starts|in_a_failover_by_a_partition"
DRILLS_OF_REDIS_AND_POSTGRES = r"::Test(Redis|Postgres)::\w+_in_a_drill"
USUAL_SCENARIO = "late_messages"
"""Each recipe has this one scenario in the suite `servers`."""
FURTHER_SCENARIOS = rf"test_planted_bugs|_in_every_scenario|reach_every_node\[(?!{USUAL_SCENARIO})"


@dataclass(frozen=True)
class Suite:
    paths: Sequence[str]
    mark: str | None = None
    """It takes only the tests with this mark."""
    pattern: str = ""
    """It takes only the tests in whose IDs this regular expression is found."""
    options: str = "-n 4 --links toxiproxy"

    def takes(self, test_id: str, marks: Collection[str]) -> bool:
        file = test_id.partition("::")[0]
        is_below = any(file == path or file.startswith(f"{path}/") for path in self.paths)
        return is_below and self.mark in (None, *marks) and re.search(self.pattern, test_id) is not None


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
        mark="systems",
        pattern=f"{START_AND_FAILOVER}|{DRILLS_OF_REDIS_AND_POSTGRES}",
        options=HEAVY_SERVERS,
    ),
    "queues": Suite(
        ["tests/systems/test_worker_queues.py", "examples/test_celery_drill.py"], options=WAITING_TESTS
    ),
    "crashes": Suite(
        ["tests/systems/test_crash_scenarios.py", "tests/replication/test_crash_scenarios.py"],
        mark="slow",
        options="-n 2 --dist worksteal --links embedded",  # More workers would leave time for fewer points.
    ),
    "stores": Suite(["tests/systems/test_replication.py"], mark="slow", options=WAITING_TESTS),
    "systems": Suite(["tests/systems"], mark="systems", options=HEAVY_SERVERS),
    "frameworks": Suite(
        ["tests/sweep/rules", "tests/sweep/in_process/test_sql_clients.py"], mark="frameworks"
    ),
    "released": Suite(
        ["tests/released", "tests/fixtures/test_pages.py"], options="-n 4 --dist load --links toxiproxy"
    ),
    "replication": Suite(
        ["tests/replication", *(f"examples/test_{name}.py" for name in ("alertmanager", "devpi", "pycrdt"))],
        pattern=FURTHER_SCENARIOS,
        options="-n 4 --dist worksteal --links toxiproxy --cutheal-strict",
    ),
    "slow": Suite(["tests", "examples"], mark="slow"),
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


def suite_of(test_id: str, marks: Collection[str] = ()) -> str | None:
    return next((name for name, suite in SUITES.items() if suite.takes(test_id, marks)), None)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--suite", choices=SUITES, help="deselect the tests that belong to other suites")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    selected, deselected = [], []
    for item in items:
        suite = suite_of(item.nodeid, [mark.name for mark in item.iter_markers()])
        (selected if suite == config.getoption("suite") else deselected).append(item)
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
