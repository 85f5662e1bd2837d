"""Services, clients and queries for tests on a simulated cluster.

Instances that are registered without an agent have timeouts of an hour (R25-R28), so that expiry cannot do a
test's deleting, and no heartbeat can undo it.
"""

from collections.abc import Iterable
from itertools import product

from cutheal.nodecore.config import Profile, Timings
from cutheal.nodecore.core.model.answers import Answer
from cutheal.nodecore.core.model.datum_keys import service_of
from cutheal.nodecore.core.model.operations import (
    FindResponsible,
    RegisterInstance,
    ResponsibleAnswer,
)
from cutheal.nodecore.core.model.records import Instances
from tests.nodecore.core.simulated_client import NAMESPACE, Agent, instance
from tests.nodecore.core.world import Edge, World

HOUR_MS = str(3_600_000)
FOR_HOURS = (("preserved.heart.beat.timeout", HOUR_MS), ("preserved.ip.delete.timeout", HOUR_MS))
A, B, C = (f"DEFAULT_GROUP@@Service{name}" for name in ("A0", "B1", "C5"))
IPS = {"C1": "10.1.0.1", "C2": "10.1.0.2", "C3": "10.1.0.3"}


def register(world: World, node: str, service: str, ip: str = "10.1.0.1") -> Answer:
    """Register an instance that needs no heartbeats for an hour."""
    entry = instance(service, ip, metadata=FOR_HOURS)
    return world.ask(node, RegisterInstance(namespace=NAMESPACE, service=entry.service, instance=entry))


def owner(world: World, node: str, service: str) -> str:
    answer = world.ask(node, FindResponsible(service=service))
    assert isinstance(answer, ResponsibleAnswer)
    return answer.address


def both_ways(left: Iterable[str], right: Iterable[str]) -> list[Edge]:
    pairs = list(product(list(left), list(right)))
    return pairs + [(target, source) for source, target in pairs]


def lists(world: World, node: str) -> dict[str, list[str]]:
    """Return the addresses of the instances that a node lists, by service."""
    return {
        service_of(datum.key): [entry.ip for entry in datum.value.instances]
        for datum in world.state(node).data
        if isinstance(datum.value, Instances)
    }


def missing(world: World, nodes: Iterable[str], services: Iterable[str], *ips: str) -> list[str]:
    """Describe each of these instances that a node does not list."""
    views = {node: lists(world, node) for node in nodes}
    return [
        f"{service} lacks {ip} at {node}"
        for node, service, ip in product(views, services, ips)
        if ip not in views[node].get(service, [])
    ]


def with_agents(
    seed: int, count: int = 3, profile: Profile = Profile.DOCUMENTED, timings: Timings | None = None
) -> World:
    """Return a cluster whose nodes started at random times, with three clients in services A, B and C."""
    world = World(count, seed=seed, boot=False, profile=profile, timings=timings)
    for address in world.addresses:
        world.start(address)
        world.run(world.random.uniform(0.0, 5.0))
    world.run(5.0)
    for name, ip in IPS.items():
        Agent(world, name, ip, [A, B, C])
    world.run(10.0)
    return world
