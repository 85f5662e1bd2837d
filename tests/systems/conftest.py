"""Fixtures that these tests share with those of the plugin, and the order of a contract's tests."""

from tests.fixtures.conftest import inner, link_server  # noqa: F401 - pytest finds fixtures by their names


def pytest_collection_modifyitems(items):
    """Move the test that pauses the shared cluster behind those that a subclass of the contract adds."""
    for pausing in [item for item in items if "beside_a_paused_twin" in getattr(item, "fixturenames", ())]:
        last = max(index for index, item in enumerate(items) if item.parent is pausing.parent)
        items.insert(last, items.pop(items.index(pausing)))
