"""An interceptor, and the servers that its clients talk to."""

import socket
import ssl
import sys

import pytest

from cutheal.harness.sweep.interception.interceptor import Interceptor
from tests.sweep.interception.clients import Clients
from tests.sweep.interception.servers import echo_server, http_server, running_memcached
from tests.sweep.servers import running_postgresql, running_redis


@pytest.fixture
def interceptor():
    if sys.platform != "linux":
        pytest.skip("interception needs Linux")
    with Interceptor() as interceptor:
        yield interceptor


@pytest.fixture
def clients(interceptor, tmp_path):
    return Clients(interceptor, tmp_path)


@pytest.fixture(scope="module")
def echo_address():
    with echo_server(socket.AF_INET, ("127.0.0.1", 0)) as address:
        yield address


@pytest.fixture
def api():
    with http_server() as server:
        yield server


@pytest.fixture
def tls_api():
    with http_server(ssl.TLSVersion.TLSv1_3) as server:
        yield server


@pytest.fixture
def memcached_port():
    with running_memcached() as port:
        yield port


@pytest.fixture(scope="module")
def redis_server_port():
    with running_redis() as port:
        yield port


@pytest.fixture
def redis_client(redis_server_port):
    """A connection to an empty Redis server that bypasses the proxy."""
    with pytest.importorskip("redis").Redis(port=redis_server_port) as client:
        client.flushall()
        yield client


@pytest.fixture
def redis_port(redis_server_port, redis_client):
    return redis_server_port


@pytest.fixture(scope="module")
def postgresql_url():
    with running_postgresql() as port:
        yield f"postgresql://postgres@127.0.0.1:{port}/postgres"
