"""What one network mode lacks is refused, and what only it has works as the manual shows."""

import sys

import pytest
import requests

from cutheal import Command, Cut, ExternalProgram, Unsupported
from cutheal.systems import Nodecore

WEB = ExternalProgram(
    Command([sys.executable, "-m", "http.server", "8000"], port=8000, netns=True), boot_real_s=120
)


def test_proxy_mode_refuses_what_needs_namespaces(cluster, tmp_path):
    for call in (lambda: cluster["s1"].port_of(80), lambda: cluster.capture(tmp_path / "packets")):
        with pytest.raises(Unsupported, match="netns=True"):
            call()


@pytest.mark.cluster(program=Nodecore(nodes=1), speed=5)
def test_namespace_mode_refuses_what_needs_proxies(cluster):
    for call in (
        lambda: cluster.agent("C1", ["orders"]),
        lambda: cluster.toxiproxy,
    ):
        with pytest.raises(Unsupported, match="netns=True"):
            call()
    assert cluster.agents == []


@pytest.mark.cluster(program=WEB, nodes=1)
def test_the_matrix_prints_the_packets_that_each_cut_has_affected(cluster):
    client = cluster.host("client")
    with cluster.cut(client, "s1", Cut.duplicate(100)), client.enter():
        assert requests.get("http://s1:8000/", timeout=60).ok
        matrix = cluster.links.matrix()
    ((cut, packets),) = matrix.pair("client", "s1").cuts.items()
    assert packets > 0
    (row,) = [line for line in str(matrix).splitlines() if line.startswith("client")]
    assert f"{cut} {packets}" in row


@pytest.mark.parametrize("kind", ["loss", "duplicate", "reorder"])
def test_a_random_cut_is_the_same_as_an_object_and_as_text(kind):
    assert str(getattr(Cut, kind)(10)) == f"{kind}(10)"
