"""Fixtures for the tests that use real proxies."""

import pytest

from cutheal.harness.network.proxies.links import Links
from tests.doubles.world import LinkWorld


@pytest.fixture
def links(world: LinkWorld) -> Links:
    """The links of the `world` fixture, which the test's module defines."""
    return world.links
