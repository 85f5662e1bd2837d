"""Fixtures for the CP scenarios, and a terminal summary with one line per scenario."""

from collections.abc import Callable, Generator
from dataclasses import replace

import pytest

from cutheal import Cluster, Unsupported
from cutheal.fixtures.configuration.settings import settings_of
from cutheal.harness.machine.disks.disk_control import NO_DISK
from tests.integration.cp.scenario import LONG, SHORT, Scenario, WorkloadSize

SUMMARY_PROPERTY = "cp run"

CheckScenario = Callable[[Scenario], None]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup() -> Generator[None, object, object]:
    """Skip a test of power loss where FUSE is forbidden, as in a container. CI fails on such a skip."""
    try:
        return (yield)
    except Unsupported as error:
        if NO_DISK in str(error):
            pytest.skip(f"power loss was not tested: {error}")
        raise


@pytest.fixture
def size(request: pytest.FixtureRequest) -> WorkloadSize:
    """A long workload with `--trials K`, and otherwise a short one. Each test gets its own seed."""
    settings = settings_of(request.config)
    return replace(LONG if settings.trials > 1 else SHORT, seed=f"{settings.seed} {request.node.name}")


@pytest.fixture(scope="module")
def shared_cluster(cluster_factory_module: Callable[..., Cluster]) -> Cluster:
    """A cluster for the tests that leave it intact, because a boot takes longer than a short scenario."""
    return cluster_factory_module(nodes=3, cp=True)


@pytest.fixture
def check_scenario(record_property: Callable[[str, object], None]) -> CheckScenario:
    """A function that checks a scenario and adds its line to the terminal summary."""

    def check(scenario: Scenario) -> None:
        record_property(SUMMARY_PROPERTY, scenario.summary(scenario.check()))

    return check


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the summary lines. pytest calls this only if this directory was named on the command line."""
    runs = [
        (report.nodeid.rpartition("::")[2], value)
        for report in terminalreporter.getreports("passed")
        if report.when == "call"
        for name, value in report.user_properties
        if name == SUMMARY_PROPERTY
    ]
    if runs:
        terminalreporter.write_sep("-", "CP scenarios")
    for test, line in runs:
        terminalreporter.write_line(f"{test}: {line}")
