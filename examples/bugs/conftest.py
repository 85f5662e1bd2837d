"""A Redis server for the reproductions of bugs in its clients."""

import pytest

from cutheal import Command, ExternalProgram

SERVER = ExternalProgram(Command(["redis-server", "--bind", "{host}", "--port", "{port}", "--save", ""]))


@pytest.fixture
def redis_link(cluster_factory, link):
    """A link to a new, empty Redis server."""
    return link(cluster_factory(program=SERVER, nodes=1)["s1"].address)
