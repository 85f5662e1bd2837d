"""A pytest plugin that marks the long recipes as `slow`. Users copy them, so they have no marks of ours."""

import pytest

USUAL_SCENARIO = "late_messages"
"""A recipe's other scenarios are slow."""

SLOW_RECIPES = {
    *("alertmanager", "celery", "celery_drill", "couchdb", "devpi", "fastapi_drill", "galera", "kafka"),
    *("nats_power", "nats_upgrade", "own_system", "patroni", "shop_failover"),
}


def pytest_itemcollected(item: pytest.Item) -> None:
    if not item.nodeid.startswith("examples/"):
        return
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    is_further_scenario = parameters.get("scenario", USUAL_SCENARIO) != USUAL_SCENARIO
    if is_further_scenario or item.path.stem.removeprefix("test_") in SLOW_RECIPES:
        item.add_marker(pytest.mark.slow)
