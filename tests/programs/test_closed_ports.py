"""Ports that are not always open, such as that of a ZooKeeper leader or of a Galera state transfer."""

import pytest

from cutheal import Command, ExternalProgram, ProgramError, TargetNotAnswering
from cutheal.harness.faults.node_links import Channel, Target
from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.network.proxies.verification.targets import Targets

START = "echo {listen[quorum]} {nodes[s1][quorum]}; exec python3 -m http.server {port} --bind {host}"
LEAD = "python3 -m http.server {listen[quorum].port} --bind {host} & " + START


def system(**closed):
    """Only s1 is the leader, and listens on the quorum port."""
    return ExternalProgram(Command(["sh", "-c", START], argv_of={"s1": ["sh", "-c", LEAD]}, **closed))


def test_a_cut_is_probed_only_on_the_ports_that_are_open(cluster_factory):
    """For a closed port, only the proxy's configuration can be verified."""
    cluster = cluster_factory(nodes=2, program=system(sometimes_closed=["quorum"]))
    s1, s2 = cluster.nodes

    def code_now():
        return cluster.links.matrix().reading("s2", "s1", "port-quorum").code

    cluster.wait_until(code_now, lambda code: code[0] != "(", within_s=400)  # s1 is ready before it leads
    with cluster.partition([s1], [s2], cut="refuse"):
        seen = cluster.links.matrix()
    codes = [seen.reading(*pair, "port-quorum").code for pair in (("s2", "s1"), ("s1", "s2"))]
    assert codes == ["rrr", "(rrr/ccc)"]


@pytest.mark.slow
@pytest.mark.takes_long
def test_an_unexpectedly_closed_port_is_reported_by_name(cluster_factory):
    """Its number is random, and would mean nothing to the user."""
    with pytest.raises(TargetNotAnswering, match=r"s2 at {listen\[quorum\]} .*sometimes_closed=\['quorum'\]"):
        cluster_factory(nodes=2, program=system())


def test_a_program_without_a_port_is_advised_to_use_netns(monkeypatch):
    """A link to a program that does not listen cannot be verified."""
    monkeypatch.setattr("cutheal.harness.network.proxies.verification.targets.START_TIMEOUT_S", 0.1)
    targets = Targets()
    with Reservations() as ports:
        (closed,) = ports.reserve(1)
        targets.add(Target(endpoint="worker", channel=Channel.PEER, upstream=closed, control=closed))
        with pytest.raises(TargetNotAnswering, match="netns=True"):
            targets.await_started([closed])


@pytest.mark.parametrize("wrong", ["quorum", ["election"]])
def test_sometimes_closed_must_be_a_list_of_named_ports(wrong):
    with pytest.raises(ProgramError):
        system(sometimes_closed=wrong)
