"""Fixtures for test modules that define a module-scoped `used_world`."""

import pytest

from cutheal.harness.network.proxies.links import Links
from tests.doubles.world import LinkWorld


@pytest.fixture
def world(used_world: LinkWorld) -> LinkWorld:
    """Return the module's nodes and links, reset to their initial state."""
    return used_world.renewed()


@pytest.fixture
def links(world: LinkWorld) -> Links:
    return world.links
