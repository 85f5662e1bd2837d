"""A pytest plugin that ends a green run of this suite without cutheal's load tables and notes.

They are useful in a user's project. Here, tests cause loads, stalls and faults without effect on purpose.
"""

from collections.abc import Generator

import pytest

from cutheal.fixtures.configuration.settings import SETTINGS
from cutheal.fixtures.loads.load_summary import LoadSummary
from cutheal.fixtures.reporting.result_table import ResultTable
from cutheal.fixtures.reporting.summary import FACT_NOTE, VerdictSummary
from cutheal.fixtures.workers.notes import NOTES


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None, object, object]:
    """Fail instead of hiding an open client, which may be one of cutheal's own."""
    result = yield
    for name, text in item.stash.get(NOTES, ()):
        if name == FACT_NOTE and text.startswith("close your client"):
            pytest.fail(text, pytrace=False)
    return result


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Drop the line number of a skip, so that the summary has one line for each file and reason."""
    report = yield
    if report.skipped and report.when == "setup" and isinstance(report.longrepr, tuple):
        path, _line, reason = report.longrepr
        report.longrepr = path, None, reason
    return report


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish(session: pytest.Session) -> None:
    """Remove the plugins that print them, unless the run failed, is verbose, or asks for load results."""
    config = session.config
    if session.exitstatus != pytest.ExitCode.OK or config.option.verbose > 0:
        return
    for plugin in config.pluginmanager.get_plugins():
        settings = config.stash[SETTINGS] if isinstance(plugin, LoadSummary) else None
        if isinstance(plugin, VerdictSummary | ResultTable) or (
            settings and not (settings.load_json or settings.load_charts)
        ):
            config.pluginmanager.unregister(plugin)
