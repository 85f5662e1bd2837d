"""Two recorders and a client host, which the tests of one file share."""

import pytest

from tests.cluster.triggers.traffic import RECORDER
from tests.fixtures.conftest import inner, link_server

__all__ = ["inner", "link_server"]


@pytest.fixture(scope="module")
def shared(cluster_factory_module):
    cluster = cluster_factory_module(program=RECORDER, nodes=2, time_scale=1)
    cluster.host("app")
    return cluster


@pytest.fixture
def mark(shared):
    """The end of the log of s1 at the start of the test."""
    return shared["s1"].log.mark()
