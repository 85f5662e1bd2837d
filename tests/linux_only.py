"""A pytest plugin that skips on macOS what needs Linux: marked tests, and those that cutheal refuses."""

from collections.abc import Generator

import pytest

from cutheal.harness.machine.platforms import why_linux_is_needed

REASON = "needs Linux"

_REFUSAL = why_linux_is_needed("")
"""The end of each line with which cutheal refuses a feature here, or None on Linux."""


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "needs_linux: it uses an interface of Linux, and is skipped on macOS")


def pytest_itemcollected(item: pytest.Item) -> None:
    if _REFUSAL and item.get_closest_marker("needs_linux"):
        item.add_marker(pytest.mark.skip(reason=REASON))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    error = call.excinfo.value if call.excinfo else None
    # An assertion that merely quotes a refusal has failed.
    if _REFUSAL and report.failed and not isinstance(error, AssertionError) and str(error).endswith(_REFUSAL):
        report.outcome = "skipped"
        report.longrepr = (str(item.path), item.location[1] or 0, str(error))
    return report
