"""A pytest plugin that fails the run if a test is skipped unexpectedly.

On a developer's machine, tests skip what the machine cannot do. In CI, where everything has been installed,
such a skip would hide that a feature went untested. `.ci/run` enables this plugin by setting
`CUTHEAL_TEST_FORBID_SKIPS=1`.
"""

import os
import re
import sys
from pathlib import Path

import pytest

VARIABLE = "CUTHEAL_TEST_FORBID_SKIPS"

EXPECTED_SKIPS = (
    r"tests/programs/containers/.*podman",  # Rootless Podman needs a user account, and CI creates none.
    r": not applicable: ",  # cutheal skips a test whose only check is ruled out.
    r"::1 is",  # IPv6 is optional.
    r"tests/machine/clocks/.*(newer kernel|address space layout)",  # CI does not choose its kernel.
    r"git fetch --unshallow",  # A shallow clone lacks the last release.
)
"""Regular expressions that are searched in `NODE_ID: REASON`."""

PRIVATE_CHECKOUT_SKIP = r"this clone"
"""Tests cannot switch to an ordinary user if the checkout or Python is in a private directory."""


def install(config: pytest.Config) -> None:
    """Register the plugin if the variable is set. It is removed, so that nested runs can still skip."""
    if os.environ.pop(VARIABLE, None) == "1":
        config.pluginmanager.register(SkipPolicy(config.rootpath))


def is_world_accessible(path: Path) -> bool:
    return all(directory.stat().st_mode & 0o001 for directory in (path, *path.parents))


class SkipPolicy:
    """Collects skips in the main process, which also receives the reports of xdist workers."""

    def __init__(self, checkout: Path) -> None:
        self._expected = list(EXPECTED_SKIPS)
        python = Path(sys.executable)
        if not all(map(is_world_accessible, (checkout, python, python.resolve()))):
            self._expected.append(PRIVATE_CHECKOUT_SKIP)
        self._unexpected: set[str] = set()

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        self._record(report)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._record(report)

    def _record(self, report: pytest.CollectReport | pytest.TestReport) -> None:
        if not report.skipped or hasattr(report, "wasxfail"):
            return
        _path, _line, reason = report.longrepr
        skip = f"{report.nodeid}: {reason.removeprefix('Skipped: ')}"
        if not any(re.search(pattern, skip) for pattern in self._expected):
            self._unexpected.add(skip)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if self._unexpected and session.exitstatus == pytest.ExitCode.OK:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self._unexpected:
            terminalreporter.section("unexpected skips, which fail this run (tests/skip_policy.py)", red=True)
            for skip in sorted(self._unexpected):
                terminalreporter.write_line(skip)
