"""Counts what drills find in five job queues, and prints the table of docs/reference/queues.md.

python -m tests.measurements.queue_outcomes --trials 3 -n 4 [PYTEST OPTIONS]
"""

import sys
from collections import Counter, defaultdict

import pytest

from tests.systems.queue_drills import EVENTS, SETTINGS, WORKERS, WORKERS_MAY_CRASH, drill_queue


@pytest.mark.parametrize("queue", WORKERS)
@pytest.mark.parametrize("settings", SETTINGS)
@pytest.mark.parametrize("event", EVENTS)
@WORKERS_MAY_CRASH
def measure_a_cell(cluster_factory, tmp_path, record_property, queue, settings, event):
    found = drill_queue(cluster_factory, queue, settings, event, tmp_path / "done")
    record_property("cell", (queue, settings, event, " and ".join(sorted(found)) or "ok"))


class Table:
    """A pytest plugin that adds up the outcomes of all workers."""

    def __init__(self):
        self._cells = defaultdict(Counter)

    def pytest_runtest_logreport(self, report):
        if report.when == "call" and report.passed:
            queue, settings, event, outcome = dict(report.user_properties)["cell"]
            self._cells[queue, settings, event][outcome] += 1

    def rows(self):
        yield ["Queue", "Settings", *EVENTS]
        for queue in WORKERS:
            for settings in SETTINGS:
                yield [queue, settings, *(describe(self._cells[queue, settings, event]) for event in EVENTS)]


def describe(outcomes):
    return ", ".join(f"{count} {outcome}" for outcome, count in sorted(outcomes.items()))


if __name__ == "__main__":
    table = Table()
    options = ["-o", "python_functions=measure_*", "--dist=worksteal", "--links=embedded"]
    options += ["-W", "ignore::pytest.PytestAssertRewriteWarning"]  # This module has imported cutheal.
    status = pytest.main([__file__, *options, *sys.argv[1:]], plugins=[table])
    for row in table.rows():
        print("|", " | ".join(row), "|")
    sys.exit(status)
