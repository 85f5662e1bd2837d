"""Helpers for tests of deletes (R25-R28), whose instances neither expire nor return with a heartbeat."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager

from cutheal import Cluster, Instance, Node
from cutheal.harness.nodecore_program.client import grouped_name
from cutheal.harness.nodecore_program.ownership import owner_of
from tests.integration.timing import EXPIRE_WITHIN_S, HEAL_WITHIN_S

HOUR_MS = str(3600 * 1000)

CONTROL = "ControlService"
"""A service that no test deletes, and that must therefore still exist at the end."""


def lasting(number: int) -> Instance:
    """Return an instance that survives an hour without heartbeats, so expiry cannot pass for a delete."""
    return Instance(
        f"10.1.0.{number}",
        8080,
        metadata=(("preserved.heart.beat.timeout", HOUR_MS), ("preserved.ip.delete.timeout", HOUR_MS)),
    )


def register_lasting(cluster: Cluster, services: Sequence[str], count: int = 2) -> list[Instance]:
    """Register the same instances in these services and in `CONTROL`, and wait until all nodes list them."""
    instances = [lasting(number) for number in range(1, count + 1)]
    for service in (*services, CONTROL):
        for instance in instances:
            register(cluster, cluster.nodes[0], service, instance)
    for service in (*services, CONTROL):
        wait_listed(cluster, service, instances)
    cluster.wait_converged(within_s=20)
    return instances


def register(
    cluster: Cluster, node: Node, service: str, instance: Instance, *, ephemeral: bool = True
) -> None:
    """Register through a node, and retry on errors as a real client does (R21).

    On a busy machine, one delayed report takes a member out of one node's ring (R17). A write that is
    forwarded at that moment is refused as an invalid redirect.
    """
    retry(cluster, lambda: node.api.register(service, instance, ephemeral=ephemeral))


def deregister(cluster: Cluster, node: Node, service: str, instance: Instance) -> None:
    """Deregister through a node, and retry on errors."""
    retry(cluster, lambda: node.api.deregister(service, instance))


def delete_on_owner(cluster: Cluster, service: str, among: Sequence[Node]) -> None:
    """Delete a service on its owner, and wait until it is gone from all nodes in `among`.

    These nodes must first agree on the owner, because a delete on any other node is undone (R25).
    """
    nodes = {node.address: node for node in among}

    def owners() -> list[str]:
        return sorted({node.api.responsible(service) for node in among})

    (owner,) = cluster.wait_until(
        owners, lambda addresses: len(addresses) == 1 and addresses[0] in nodes, within_s=60
    )
    nodes[owner].api.delete_service(service)
    wait_gone(cluster, service, among)


def key(service: str) -> str:
    """Return the key under which a service appears in a node's state and log."""
    return f"public##{grouped_name(service)}"


def owned_throughout(cluster: Cluster, owner: Node, side: Sequence[Node], prefix: str) -> str:
    """Return a service that has the same owner in the whole cluster and on one side of a partition."""
    return owned_in_turn(cluster, owner, owner, side, prefix)


def owned_in_turn(cluster: Cluster, owner: Node, successor: Node, side: Sequence[Node], prefix: str) -> str:
    """Return a service that `owner` owns in the whole cluster, and `successor` on one side of a partition."""
    names = (cluster.service_owned_by(successor, side, prefix=f"{prefix}{number}-") for number in range(1000))
    ring = [node.address for node in cluster.nodes]
    return next(name for name in names if owner_of(name, ring) == owner.address)


def knowing(nodes: Sequence[Node], service: str) -> list[str]:
    """Return the names of the nodes on which a service exists, even with an empty list."""
    return [node.name for node in nodes if key(service) in node.api.state()["services"]]


def wait_gone(cluster: Cluster, service: str, nodes: Sequence[Node]) -> None:
    """Wait until a service no longer exists on these nodes, not even with an empty list."""
    cluster.wait_until(lambda: knowing(nodes, service), [], within_s=HEAL_WITHIN_S)


def wait_split(cluster: Cluster, *sides: Sequence[Node]) -> None:
    """Wait until each node considers exactly the nodes of its own side healthy."""
    cluster.wait_members({node: side for side in sides for node in side}, within_s=60)


@contextmanager
def staying_apart(cluster: Cluster, rings: Mapping[Node, Sequence[Node]]) -> Iterator[None]:
    """Wait until the nodes have these rings, and require that no other member enters one during the block."""
    cluster.wait_members(rings, within_s=60)
    marks = {node: node.log.mark() for node in rings}
    yield
    for node, ring in rings.items():
        log = node.log.since(marks[node])
        unreachable = [other for other in cluster.nodes if other not in ring]
        returned = [other.name for other in unreachable if f"member={other.address} state=UP" in log]
        assert not returned, f"{node.name} has marked {returned} as UP during the cut"


def wait_listed(
    cluster: Cluster, service: str, expected: Sequence[Instance], nodes: Sequence[Node] | None = None
) -> None:
    """Wait until the nodes, by default all of them, list these instances, equal in all fields."""
    targets = cluster.nodes if nodes is None else nodes
    wanted = {node.name: [instance.exactly() for instance in sorted(expected)] for node in targets}
    cluster.wait_until(
        lambda: {node.name: node.api.instances(service) for node in targets}, wanted, within_s=HEAL_WITHIN_S
    )


def wait_expired(cluster: Cluster, service: str, nodes: Sequence[Node]) -> None:
    """Wait until the nodes have dropped all instances of a service, whose clients have fallen silent."""
    cluster.wait_until(
        lambda: [node.name for node in nodes if node.api.instances(service)], [], within_s=EXPIRE_WITHIN_S
    )


def retry(cluster: Cluster, write: Callable[[], object]) -> None:
    """Repeat a write until it raises no error, as it does while an owner or a leader changes."""
    cluster.wait_until(write, lambda _response: True, within_s=HEAL_WITHIN_S)
