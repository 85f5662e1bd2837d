"""A pytest plugin with which the tests of cutheal's own machinery accept faults that affect nothing.

They inject a fault to look at the proxies, the probes or the records, and need no traffic for that. Tests
that stand for a user's, such as the integration suites and the examples, get no acceptance.
"""

import pytest

MACHINERY = tuple(
    f"tests/{name}/"
    for name in (
        "cluster",
        "faults",
        "fixtures",
        "http",
        "link",
        "load",
        "machine",
        "network",
        "nodecore_program",
        "programs",
        "released",
        "report",
        "workload",
    )
)
AS_USERS = ("tests/cluster/drills/", "tests/cluster/crash_points/")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if item.nodeid.startswith(MACHINERY) and not item.nodeid.startswith(AS_USERS):
            item.add_marker(pytest.mark.cutheal_accept("idle-fault"))
