"""A pytest plugin that runs an inconclusive integration test again, and fails it if it stays inconclusive.

A test is inconclusive if it has not reached the situation that it describes, or if a checker has reached no
verdict. Any other failure is final, because a second run could hide a bug that is rare.
"""

from collections.abc import Generator

import pytest
from _pytest.runner import runtestprotocol  # pytest has no public way to run a test without reporting it

from cutheal import Inconclusive
from cutheal.fixtures.configuration.marks import clusters_of

ATTEMPTS = 3
DIRECTORY = "tests/integration/"
PROPERTY = "inconclusive attempt"

REASON = pytest.StashKey[str | None]()


def require_situation(has_occurred: object, situation: str) -> None:
    """Make the test inconclusive unless a situation has occurred, which a busy machine can prevent."""
    __tracebackhide__ = True
    if not has_occurred:
        raise Inconclusive(f"the test has not reached its situation: {situation}")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, object, object]:
    __tracebackhide__ = True
    try:
        return (yield)
    except Inconclusive as error:
        for cluster in clusters_of(item):
            cluster.check_alive_now()  # A crash may be the cause, and another attempt would hide it.
        item.stash[REASON] = str(error).partition("\n")[0]
        raise


def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
    if not item.nodeid.startswith(DIRECTORY):
        return None
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    for _attempt in range(ATTEMPTS):
        item.stash[REASON] = None
        reports = runtestprotocol(item, log=False, nextitem=nextitem)
        failed_phases = [report.when for report in reports if report.failed]
        if item.stash[REASON] is None or failed_phases != ["call"]:
            break
        item.user_properties.append((PROPERTY, item.stash[REASON]))
    for report in reports:
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    lines = [
        f"{report.nodeid}: {reason}"
        for report in (*terminalreporter.getreports("passed"), *terminalreporter.getreports("failed"))
        for name, reason in getattr(report, "user_properties", ())
        if name == PROPERTY
    ]
    if lines:
        terminalreporter.section("inconclusive attempts, after which the test ran again", yellow=True)
        terminalreporter.write_line("\n".join(lines))
