"""The pytest plugin with which the driver selects tests, limits their time, and learns their results."""

import json
from pathlib import Path

import pytest

# Both paths are resolved at import, because tests change the working directory.
TIMEOUTS = Path("mutant-timeouts.json").resolve()
"""The timeout of each test that is to run, or null to run all tests."""
EVENTS = Path("mutant-events.jsonl").resolve()


def pytest_configure(config: pytest.Config) -> None:
    if not hasattr(config, "workerinput"):  # An xdist worker sends its reports to the controller.
        config.pluginmanager.register(EventWriter())


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    timeouts = json.loads(TIMEOUTS.read_text())
    if timeouts is None:
        return
    items[:] = [item for item in items if item.nodeid in timeouts]
    for item in items:
        # This method ends the process, because a test that hangs would hang in its teardown too.
        item.add_marker(pytest.mark.timeout(timeouts[item.nodeid], method="thread"))


class EventWriter:
    """Writes each event at once, so that the last one names a test that hangs."""

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        self._write(nodeid, "started", 0.0)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._write(report.nodeid, report.outcome, report.duration)

    def _write(self, test: str, outcome: str, duration_s: float) -> None:
        with EVENTS.open("a") as events:
            print(json.dumps([test, outcome, duration_s]), file=events)
