"""Pushes to subscribers on real clusters, including under partitions and lost acknowledgments (R20)."""

import pytest

from cutheal import Agent, Cluster, Instance, Node
from cutheal.harness.nodecore_program.agent import Sight
from cutheal.harness.nodecore_program.client import grouped_name
from tests.integration.registrations import deregister, lasting, register

CACHE_S = 40
"""This is 2 s of wall-clock time, so no subscription lapses if a busy machine delays an agent."""

pytestmark = [
    pytest.mark.requirement("R20"),
    pytest.mark.cluster(nodes=2, config={"timings.push_cache_s": CACHE_S}),
]

SERVICE = "ServiceA0"


def subscribers(node: Node) -> int:
    parameters = {"serviceName": grouped_name(SERVICE), "namespaceId": "public"}
    answer = node.api.call("GET", "/nacos/v1/ns/service/subscribers", {**parameters, "aggregation": "false"})
    return len(answer.json()["subscribers"])


def subscribed(cluster: Cluster) -> Agent:
    """Return an agent that is subscribed on every node."""
    agent = cluster.agent("C9", subscribes=[SERVICE])
    cluster.wait_until(lambda: [subscribers(node) for node in cluster.nodes], [1, 1], within_s=60)
    return agent


def pushes(agent: Agent, node: Node, after: int = 0) -> list[Sight]:
    """Return a node's pushes to an agent, skipping the agent's first `after` updates."""
    return [s for s in agent.sights(SERVICE)[after:] if (s.how, s.node) == ("push", node.name)]


def wait_pushed(cluster: Cluster, agent: Agent, node: Node, after: int, *instances: Instance) -> None:
    cluster.wait_until(
        lambda: [sight.instances for sight in pushes(agent, node, after)],
        lambda lists: instances in lists,
        within_s=20,
    )


def test_every_node_pushes_a_change_to_its_own_subscribers(cluster: Cluster) -> None:
    """It does not matter which node has received the write."""
    s1, s2 = cluster.nodes
    agent, first, second = subscribed(cluster), lasting(1), lasting(2)
    register(cluster, s1, SERVICE, first)
    for node in (s1, s2):
        wait_pushed(cluster, agent, node, 0, first)
    register(cluster, s2, SERVICE, second)
    for node in (s1, s2):
        wait_pushed(cluster, agent, node, 0, first, second)
    seen = len(agent.sights(SERVICE))
    deregister(cluster, s2, SERVICE, first)
    for node in (s1, s2):
        wait_pushed(cluster, agent, node, seen, second)
    assert agent.sees(SERVICE).instances == (second,)


def test_a_subscriber_that_keeps_polling_gets_pushes_beyond_the_cache_time(cluster: Cluster) -> None:
    """Each poll renews the subscription, which would otherwise lapse after the fourth change."""
    s1, _ = cluster.nodes
    agent, instances = subscribed(cluster), [lasting(number) for number in range(1, 7)]
    for count, instance in enumerate(instances, start=1):
        cluster.run_for(CACHE_S / 4)
        register(cluster, s1, SERVICE, instance)
        wait_pushed(cluster, agent, s1, 0, *instances[:count])


def test_partition_blocks_pushes_from_the_other_side_until_the_heal(cluster: Cluster) -> None:
    s1, s2 = cluster.nodes
    agent, first, second = subscribed(cluster), lasting(1), lasting(2)
    with cluster.partition([s1], [agent]):
        seen = len(agent.sights(SERVICE))
        register(cluster, s1, SERVICE, first)
        wait_pushed(cluster, agent, s2, seen, first)
        assert [sight for sight in agent.sights(SERVICE)[seen:] if sight.node == s1.name] == []
    cluster.wait_until(lambda: subscribers(s1), 1, within_s=60)
    register(cluster, s2, SERVICE, second)
    wait_pushed(cluster, agent, s1, seen, first, second)


def test_lost_acknowledgment_causes_exactly_one_resend(cluster: Cluster) -> None:
    s1, _ = cluster.nodes
    agent, instance = subscribed(cluster), lasting(1)
    with cluster.cut(agent, s1):
        mark, seen = s1.log.mark(), len(agent.sights(SERVICE))
        register(cluster, s1, SERVICE, instance)
        s1.log.wait_for("event=push_not_acknowledged", mark, within_s=120)
        pushed = [(instance,), (instance,)]  # The resend may still be in flight.
        cluster.wait_until(
            lambda: [sight.instances for sight in pushes(agent, s1, seen)], pushed, within_s=60
        )
        assert s1.log.since(mark).count("event=push_again") == 1
