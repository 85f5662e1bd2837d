"""Subscribing agents, and the relay that carries the nodes' UDP pushes to them (R20)."""

import os
import signal

import pytest

from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.session import Session
from cutheal.harness.faults.node_links import Channel
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied
from cutheal.harness.nodecore_program.agent import Agent
from cutheal.harness.resolver.clusters import resolve

pytestmark = [pytest.mark.requirement("R20"), pytest.mark.cluster(nodes=2)]


@pytest.fixture
def agent(cluster: Cluster) -> Agent:
    return cluster.agent("C3", subscribes=["ServiceA0"])


def pushes(cluster: Cluster) -> dict[str, str]:
    """Return the matrix code of each node's push link to the agent."""
    matrix = cluster.links.matrix()
    return {cell.source: cell.reading.code for cell in matrix if cell.channel is Channel.PUSH}


def test_a_partition_cuts_datagrams_too(cluster: Cluster, agent: Agent) -> None:
    """Push links have their own table in the matrix, and work again after the heal.

    Cuts that slow down or reset connections do not affect datagrams.
    """
    s1, s2 = cluster.nodes
    assert pushes(cluster) == {"s1": "ooo", "s2": "ooo"}
    with cluster.partition([s1], [s2, agent]):
        assert pushes(cluster) == {"s1": "oss", "s2": "ooo"}
    with cluster.cut(agent, s2, cut="refuse"):
        assert pushes(cluster) == {"s1": "ooo", "s2": "oos"}
    with cluster.cut(agent, s1, cut="reset"):
        assert pushes(cluster) == {"s1": "ooo", "s2": "ooo"}
    assert "push  C3" in cluster.links.matrix().lines()


def test_links_to_a_paused_agent_are_verified_through_the_relay(cluster: Cluster, agent: Agent) -> None:
    s1, _ = cluster.nodes
    agent.pause()
    with cluster.partition([s1], [agent]):
        assert pushes(cluster) == {"s1": "(oss)", "s2": "(ooo)"}
    agent.resume()
    assert pushes(cluster) == {"s1": "ooo", "s2": "ooo"}
    agent.kill()
    assert pushes(cluster) == {"s1": "(ooo)", "s2": "(ooo)"}


def test_a_dead_relay_fails_the_next_cut_and_is_replaced(session: Session) -> None:
    cluster = session.cluster(resolve(nodes=2), owner="test")
    agent = cluster.agent("C3", subscribes=["ServiceA0"])
    s1, s2 = cluster.nodes
    fault = cluster.cut(s1, agent)
    os.kill(cluster.links.datagrams.process.pid, signal.SIGKILL)
    with pytest.raises(LinkServerDied, match=r"the UDP relay at .* does not respond"):
        cluster.partition([s2], [agent])
    message = session.revive()
    assert "it was replaced and its links restored" in message
    assert session.revive() is None
    assert pushes(cluster) == {"s1": "oss", "s2": "ooo"}
    fault.heal()
    assert pushes(cluster) == {"s1": "ooo", "s2": "ooo"}


def test_agent_exits_on_sigterm_even_while_starting(cluster: Cluster) -> None:
    """It exits with status 0, or dies of the signal if none of its code has run yet."""
    for number in range(4):
        agent = cluster.agent(f"C{number}", ["ServiceA0"])
        agent.process.terminate()
        end = agent.process.wait(10.0)
        assert end.status == 0 or end.signal == signal.SIGTERM
