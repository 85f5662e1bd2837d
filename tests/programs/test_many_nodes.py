"""The largest cluster really works."""

import shutil

import pytest

from cutheal import Command, ExternalProgram

SERVER = ["redis-server", "--save", "", "--protected-mode", "no"]


@pytest.mark.takes_long
@pytest.mark.skipif(not shutil.which("redis-server"), reason="redis-server is not installed")
def test_50_nodes_in_namespaces_can_be_partitioned(cluster_factory):
    program = ExternalProgram(Command(SERVER, netns=True, port=6379), boot_real_s=120)
    cluster = cluster_factory(program=program, nodes=50)

    def ping(source, target, timeout_s=60):
        command = ["timeout", str(timeout_s), "redis-cli", "-h", target, "ping"]
        return cluster.host(source).run(command).stdout.strip()

    with cluster.partition(cluster.nodes[:25], cluster.nodes[25:]):
        assert (ping("s1", "s25"), ping("s26", "s50")) == ("PONG", "PONG")
        assert ping("s1", "s50", timeout_s=1) == ""
    assert ping("s1", "s50") == "PONG"
