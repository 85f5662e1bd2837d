"""Fixtures that provide in-process nodes for the API tests."""

from collections.abc import Iterator

import pytest

from cutheal.harness.machine.sockets.ports import Reservations
from tests.doubles.peer import peer, read_request
from tests.nodecore.runtime.application import WsgiClient, wsgi_client
from tests.nodecore.runtime.scripted import config


@pytest.fixture
def closed_address() -> Iterator[str]:
    """Yield a reserved address that refuses connections."""
    with Reservations() as ports:
        yield ports.reserve(1)[0]


@pytest.fixture
def client() -> Iterator[WsgiClient]:
    """Yield a client of a loaded standalone node that requires no peer identity and sends no outbound
    traffic.
    """
    with wsgi_client(no_outbound=True) as client:
        yield client


@pytest.fixture
def unloaded_client() -> Iterator[WsgiClient]:
    """Yield a client of a node that cannot load, because its only peer never responds."""
    with (
        peer(read_request) as silent,
        wsgi_client(node_config=config(members=("127.0.0.1:8848", silent))) as client,
    ):
        yield client
