"""`Part`: one `DistributedSystem` as a part of a cluster, with the names and programs of its nodes."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from cutheal.coroutines import resolve_awaitable
from cutheal.harness.programs import protocol
from cutheal.harness.programs.distributed import DistributedSystem, HostPort
from cutheal.harness.programs.external import ExternalProgram
from cutheal.harness.programs.plan import Address
from cutheal.harness.programs.protocol import Program, ProgramError
from cutheal.harness.programs.variant import variant_of

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class Part:
    """A system under its key in `nodes={...}`, or under "" if it is the cluster's `program=`.

    With `programs`, it stands for nodes that already exist, which the system has not described itself.

    Raises:
        ProgramError: The description is invalid, or its server is not installed.
    """

    def __init__(
        self, key: str, system: DistributedSystem, programs: Mapping[str, Program] | None = None
    ) -> None:
        self.key = key
        self.system = system
        self._prefix = f"{key}-" if key else ""
        self.programs = programs or _checked_programs(system, self._prefix)
        self._versions = [(system, self.programs)]
        """Programs are compared by identity, so each version of the system is expanded only once."""

    def __str__(self) -> str:
        return f"{self.key} ({self.system.name})" if self.key else self.system.name

    @property
    def voters(self) -> list[str]:
        """The nodes that can lead it."""
        return [name for name, program in self.programs.items() if _can_lead(program)]

    @property
    def needs_operator(self) -> bool:
        """Whether only a failover replaces its leader, because its nodes hold no election."""
        return type(self.system).promote is not DistributedSystem.promote

    @property
    def has_leader_per_key(self) -> bool:
        """Whether each of its shards, partitions or queues has a leader of its own."""
        return type(self.system).default_key is not DistributedSystem.default_key

    def serves_clients(self, name: str) -> bool:
        """Return whether a node is among the addresses that its clients get."""
        return resolve_awaitable(self.system.serves_clients(name))

    def url(self, addresses: Sequence[HostPort]) -> str:
        """Return the URL that its usual client takes."""
        return resolve_awaitable(self.system.url(addresses))

    @property
    def any_node_takes_writes(self) -> bool:
        """Whether a client need not find the leader."""
        return self.system.any_node_takes_writes or not self.voters

    @property
    def primary_name(self) -> str:
        """The host name under which other nodes know its primary address."""
        return f"{self._prefix}primary"

    def primary_url(self, address: HostPort) -> str | None:
        """Return the URL for its primary address, or None if it has none."""
        return resolve_awaitable(self.system.primary_url(address))

    def client_addresses(self, addresses: Mapping[str, str]) -> list[HostPort]:
        """Return those of some nodes' addresses that its clients use, in the same order."""
        names = [name for name in addresses if name in self.programs and self.serves_clients(name)]
        return [HostPort(Address(addresses[name]).host, Address(addresses[name]).port) for name in names]

    def programs_of(self, new: DistributedSystem) -> Mapping[str, Program]:
        """Return the programs of its nodes in another version. Raises ProgramError if that does not fit."""
        new = in_mode(new, netns=bool(self.system.netns))
        for version, programs in self._versions:
            if version == new:
                return programs
        if type(new) is not type(self.system):
            raise ProgramError(f"cannot upgrade {self} to {new.name}, which is another system")
        programs = resolve_awaitable(new.programs(self._prefix))
        problem = resolve_awaitable(self.system.upgrade_problem(new))
        if programs.keys() != self.programs.keys():
            problem = f"it has {len(self.programs)} nodes, and the new version would have {len(programs)}"
        if problem:
            raise ProgramError(f"cannot upgrade {self}: {problem}")
        self._versions.append((new, programs))
        return programs


def in_mode(system: DistributedSystem, *, netns: bool) -> DistributedSystem:
    """Return a system that runs with or without namespaces, unless it has made that choice itself."""
    return replace(system, netns=netns) if system.netns is None else system  # type: ignore[type-var]


def _can_lead(program: Program) -> bool:
    return bool(variant_of(program).election or (isinstance(program, ExternalProgram) and program.leader))


def _checked_programs(system: DistributedSystem, prefix: str) -> Mapping[str, Program]:
    programs = resolve_awaitable(system.programs(prefix))
    for name, program in programs.items():
        if not name.startswith(prefix) or protocol.uses_netns(program) != system.netns:
            raise ProgramError(
                f"{system.name}: programs() has to return programs with netns={system.netns}, under names "
                f"that begin with its argument, but {name!r} is not such a node"
            )
        # Only then does it get an IP address of its own, by which cutheal knows its own connections.
        if not system.netns and not protocol.ports_of(program).get(""):
            raise ProgramError(f"{system.name}: without namespaces, {name} needs a fixed port; give it port=")
    if not any(resolve_awaitable(system.serves_clients(name)) for name in programs):
        raise ProgramError(f"{system.name}: expected at least one node that serves clients, got none")
    return programs
