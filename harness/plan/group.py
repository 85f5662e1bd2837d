"""The groups of a plan: the nodes of one program, or those of one whole system."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from cutheal.execution.coroutines import resolve_awaitable
from cutheal.harness.programs.distributed import DistributedSystem, HostPort
from cutheal.harness.programs.node_plan import Address
from cutheal.harness.programs.replicated_store import ReplicatedStore
from cutheal.harness.programs.variant import Election

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


@dataclass(frozen=True, kw_only=True, eq=False)
class Group:
    """Nodes that belong together. Each node of a plan is in exactly one group.

    Args:
        members: The names of its nodes.
        writers: The members to which clients connect, and send their writes.
        voters: The members that can be asked if they lead.
        election: How its leader is found, if its program knows that better than by each node's claim.
        store: What a check uses if the test passes no store. A system declares its own in `clients()`.
    """

    members: tuple[str, ...]
    writers: tuple[str, ...]
    voters: tuple[str, ...]
    election: Election | None
    store: ReplicatedStore | None

    def __str__(self) -> str:
        return ", ".join(self.members)


@dataclass(frozen=True, kw_only=True, eq=False)
class Part(Group):
    """The group of a `DistributedSystem`.

    Args:
        key: Its key in `nodes={...}`, or "" if it is the cluster's `program=`.
        system: Its description.
        is_ready_made: Whether that is one of cutheal's, or a subclass of one.
    """

    key: str
    system: DistributedSystem
    is_ready_made: bool

    def __eq__(self, other: object) -> bool:
        """A system stays the same when its members change."""
        return isinstance(other, Part) and other.key == self.key and other.system is self.system

    def __hash__(self) -> int:
        return hash(self.key)

    def __str__(self) -> str:
        return f"{self.key} ({self.system.name})" if self.key else self.system.name

    @property
    def needs_operator(self) -> bool:
        """Whether only a failover replaces its leader, because its nodes hold no election."""
        return type(self.system).promote is not DistributedSystem.promote

    @property
    def has_leader_per_key(self) -> bool:
        """Whether each of its shards, partitions or queues has a leader of its own."""
        return type(self.system).default_key is not DistributedSystem.default_key

    @property
    def any_node_takes_writes(self) -> bool:
        """Whether a client need not find the leader."""
        return self.system.any_node_takes_writes or not self.voters

    @property
    def primary_name(self) -> str:
        """The host name under which other nodes know its primary address."""
        return f"{prefix_of(self.key)}primary"

    def url(self, addresses: Sequence[HostPort]) -> str:
        """Return the URL that its usual client takes."""
        return resolve_awaitable(self.system.url(addresses))

    def primary_url(self, address: HostPort) -> str | None:
        """Return the URL for its primary address, or None if it has none."""
        return resolve_awaitable(self.system.primary_url(address))

    def client_addresses(self, addresses: Mapping[str, str]) -> list[HostPort]:
        """Return those of some nodes' addresses that its clients use, in the same order."""
        used = (Address(address) for name, address in addresses.items() if name in self.writers)
        return [HostPort(address.host, address.port) for address in used]


def prefix_of(key: str) -> str:
    """Return what the names of a system's nodes begin with, given the system's key."""
    return f"{key}-" if key else ""
