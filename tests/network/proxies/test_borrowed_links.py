"""A node that uses the link of another node bypasses a cut, however short its connection is."""

import socket
import sys
from http.client import HTTPConnection

import pytest

from cutheal import Command, ExternalProgram, FaultNotApplied, Wsgi
from tests.programs import careless_node


def make_app(_node):
    """`/call/ADDRESS` sends one request there, and `/keep/ADDRESS` leaves its connection open."""
    kept = []

    def app(environ, start_response):
        action, _, address = environ["PATH_INFO"][1:].partition("/")
        if address:
            kept.append(HTTPConnection(address, timeout=5))
            kept[-1].request("GET", "/")
            kept[-1].getresponse().read()
            if action == "call":
                kept.pop().close()
        start_response("200 OK", [("Content-Length", "0")])
        return []

    return app


CALLER = ExternalProgram(Wsgi(make_app))
WITHOUT_JOURNAL = ExternalProgram(
    Command([sys.executable, "-I", careless_node.__file__, "{host}", "{port}"], env={"ALL": "{peers}"})
)
pytestmark = pytest.mark.cluster(program=CALLER, nodes=3)


def test_one_short_request_through_a_borrowed_link_fails_the_heal(cluster):
    s1, s2, s3 = cluster.nodes
    with pytest.raises(FaultNotApplied, match=r"(?s)s3 .* s2 .* s1.*client_address"), cluster.isolate(s3):
        s3.api.get(f"/call/{s1.plan.links[s2.name]}")


def test_a_connection_that_is_already_open_fails_the_cut(cluster):
    cluster["s3"].api.get(f"/keep/{cluster['s1'].plan.links['s2']}")
    with pytest.raises(FaultNotApplied):
        cluster.isolate("s3")


def test_an_open_connection_of_a_node_without_a_journal_fails_the_heal(cluster_factory):
    cluster = cluster_factory(program=WITHOUT_JOURNAL, nodes=3)
    link = cluster["s1"].plan.links["s2"]
    connect = f"import socket; kept = socket.create_connection({(link.host, link.port)})"
    with pytest.raises(FaultNotApplied, match=r"s3 .* s2 .* s1"), cluster.isolate("s3"):
        cluster["s3"].api.post("/", connect)


SHORT_CONNECTION_OF_UVLOOP = """
import uvloop

async def call():
    _, writer = await asyncio.open_connection({link.host!r}, {link.port})
    writer.close()
    await writer.wait_closed()

uvloop.run(call())
"""


def test_every_short_connection_of_uvloop_is_noticed(cluster_factory):
    """Polling finds one of them now and then, but not all."""
    pytest.importorskip("uvloop")
    command = Command([sys.executable, careless_node.__file__, "{host}", "{port}"], env={"ALL": "{peers}"})
    cluster = cluster_factory(program=ExternalProgram(command), nodes=3)
    code = SHORT_CONNECTION_OF_UVLOOP.format(link=cluster["s1"].plan.links["s2"])
    for _ in range(5):
        with pytest.raises(FaultNotApplied, match=r"s3 .* s2 .* s1"), cluster.isolate("s3"):
            cluster["s3"].api.post("/", code)
        cluster.heal()


def test_a_link_is_the_proxy_that_toxiproxy_lists(cluster):
    link = cluster["s1"].plan.links["s2"]
    (proxy,) = (proxy for proxy in cluster.toxiproxy.proxies().values() if proxy.listen == link)
    proxy.disable()
    try:
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((link.host, link.port)).close()
    finally:
        proxy.enable()


def test_a_borrowed_link_that_escapes_no_cut_is_no_bypass(cluster):
    s1, s2, s3 = cluster.nodes
    call = f"/call/{s1.plan.links['s2']}"
    assert s3.api.get(call).ok
    with cluster.isolate(s2, "slow(1)"):
        assert s3.api.get(call).ok
    with cluster.isolate(s3, "refuse"):
        assert s1.api.get(call).ok
    with cluster.partition([s1], [s3], cut="refuse"):
        assert s3.api.get(call).ok


@pytest.mark.cluster(program=CALLER, nodes=2, grow_to=3)
def test_the_links_of_an_added_node_are_watched_too(cluster):
    s3 = cluster.add_node()
    with pytest.raises(FaultNotApplied), cluster.isolate("s1"):
        cluster["s1"].api.get(f"/call/{s3.plan.links['s2']}")


def test_one_short_request_to_a_real_address_is_a_bypass_only_across_a_cut(cluster):
    s1, s2, s3 = cluster.nodes
    call = f"/call/{s2.plan.address}"
    s3.api.get(call)
    with cluster.isolate(s3):
        s1.api.get(call)
    with pytest.raises(FaultNotApplied, match=s2.plan.address), cluster.isolate(s3):
        s3.api.get(call)
