"""A cluster whose nodes run different programs, such as a database, its replica and an application.

`System` delegates each call about one node to that node's program. Nodes that run the same program form a
group: their data is compared with each other's, and `{members}` lists only them. A `DistributedSystem` in it
is expanded into its nodes, which are then one `Part` of the cluster.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from cutheal.coroutines import resolve_awaitable
from cutheal.harness.faults.node_links import SAFE_NAME
from cutheal.harness.programs import protocol
from cutheal.harness.programs.distributed import DistributedSystem, imported_client_errors
from cutheal.harness.programs.part import Part, in_mode
from cutheal.harness.programs.plan import NodePlan
from cutheal.harness.programs.protocol import Capability, Observed, Program, ProgramError, Start, View

_PROCESS_FAULTS = {Capability.KILL, Capability.PAUSE, Capability.RESTART}


@dataclass(frozen=True, slots=True)
class System:
    """A program for each node name. A cluster's `nodes={...}` creates one.

    Example:
        System({"redis": REDIS, "app1": APP, "app2": APP})

    Raises:
        ProgramError: A name is invalid, a value is not a program, or only some programs use namespaces.

    """

    described: Mapping[str, Program | DistributedSystem]
    """What the test has written. The name "" stands for a system that is given as `program=`."""
    namespace_problem: str | None = None
    """Why this machine has no namespaces, if that is the reason why its systems run without them."""
    programs: Mapping[str, Program] = field(init=False, compare=False, repr=False)
    parts: Mapping[str, Part] = field(init=False, compare=False, repr=False)

    def __post_init__(self) -> None:
        if not self.described:
            raise ProgramError("nodes: expected at least one name and its program, got an empty mapping")
        programs: dict[str, Program] = {}
        parts: dict[str, Part] = {}
        modes = chosen_modes(self.described)
        netns = any(modes) if modes else self.namespace_problem is None
        for key, value in self.described.items():
            if isinstance(value, DistributedSystem):
                parts[key] = Part(key, in_mode(value, netns=netns))
            for name, program in (parts[key].programs if key in parts else {key: value}).items():
                if name in programs or (name != key and name in self.described):
                    raise ProgramError(f"nodes: two nodes or systems would have the name {name!r}")
                programs[name] = _checked(name, program)
        if "" in parts and len(self.described) > 1:
            raise ProgramError("nodes: expected a name for each system, got ''")
        object.__setattr__(self, "programs", programs)
        object.__setattr__(self, "parts", parts)
        without_netns = [name for name, program in self.programs.items() if not protocol.uses_netns(program)]
        if 0 < len(without_netns) < len(self.programs):
            raise ProgramError(
                f"nodes: either all programs or none must have netns=True; {', '.join(without_netns)} lack it"
            )

    def prepare(self, tell: Callable[[str], None]) -> None:
        """Prepare each distinct program once."""
        __tracebackhide__ = True
        distinct = {
            id(program): program for program in self.programs.values()
        }  # programs need not be hashable
        for program in distinct.values():
            protocol.prepare(program, tell)

    @property
    def netns(self) -> bool:
        """Whether each node runs in its own network namespace."""
        return all(map(protocol.uses_netns, self.programs.values()))

    @property
    def name(self) -> str:
        """The names of all its programs."""
        return ", ".join(dict.fromkeys(described.name for described in self.described.values()))

    @property
    def capabilities(self) -> frozenset[Capability]:
        """The capabilities for calls about several nodes. Calls about one node consult its own program."""
        programs = list(self.programs.values())
        capabilities = set()
        if len(self.parts) == len(self.described):  # Any node of a whole system is meant to be expendable.
            capabilities |= _PROCESS_FAULTS.intersection(*(program.capabilities for program in programs))
        if any(Capability.DIAL_MAP in program.capabilities for program in programs):
            capabilities.add(Capability.DIAL_MAP)
        for capability in (Capability.RESET, Capability.SERVICES):
            if all(capability in program.capabilities for program in programs):
                capabilities.add(capability)
        for program in programs:
            if programs.count(program) > 1:  # a single node has nothing to be compared with
                capabilities |= program.capabilities & {Capability.CONVERGENCE, Capability.MEMBERS}
        return frozenset(capabilities)

    @property
    def has_peer_port(self) -> bool:
        """Whether any of the programs serves other nodes on a separate port."""
        return any(program.has_peer_port for program in self.programs.values())

    @property
    def has_front_door(self) -> bool:
        """Whether any of the programs uses advertised proxy addresses, in which case all nodes get one."""
        return any(map(protocol.advertises_proxy, self.programs.values()))

    @property
    def timeout_s(self) -> float:
        """The shortest timeout among the programs."""
        return min(map(protocol.shortest_timeout_s, self.programs.values()))

    @property
    def ready_when(self) -> str:
        """The readiness conditions of all programs."""
        return ", ".join(dict.fromkeys(program.ready_when for program in self.programs.values()))

    @property
    def boot_real_s(self) -> float | None:
        """The longest startup time among the programs, or None if any of them has the default."""
        limits = [program.boot_real_s for program in self.programs.values()]
        return None if None in limits else max(limit for limit in limits if limit is not None)

    @property
    def calls_per_pair_s(self) -> float:
        """The highest rate of background calls among the programs."""
        return max(program.calls_per_pair_s for program in self.programs.values())

    @property
    def no_answer(self) -> tuple[type[Exception], ...]:
        """The exceptions of all programs, because one observation may contact several nodes."""
        errors = [error for program in self.programs.values() for error in program.no_answer]
        errors += [error for part in self.parts.values() for error in imported_client_errors(part.system)]
        return tuple(dict.fromkeys(errors))

    def start(self, plan: NodePlan) -> Start:
        """Return the process to start for one node."""
        return self.programs[plan.name].start(plan)

    def connect(self, plan: NodePlan) -> Any:
        """Return the client for one node."""
        return self.programs[plan.name].connect(plan)

    def view(self, node: Observed) -> View:
        """Read the state of a node, and label it with the node's group."""
        __tracebackhide__ = True
        name = node.plan.name
        return replace(self.programs[name].view(node), cluster=group_of(self, name))

    def begin_again(self, node: Observed) -> str:
        """Reset a node."""
        __tracebackhide__ = True
        return self.programs[node.plan.name].begin_again(node)


def chosen_modes(described: Mapping[str, Program | DistributedSystem]) -> list[bool]:
    """Return the `netns` of each program and system, except those that leave the choice to cutheal."""
    return [protocol.uses_netns(value) for value in described.values() if not leaves_mode_open(value)]


def leaves_mode_open(value: object) -> bool:
    """Return whether something is a system that runs with or without namespaces."""
    return isinstance(value, DistributedSystem) and value.netns is None


def _checked(name: str, program: object) -> Program:
    if not SAFE_NAME.fullmatch(str(name)):
        raise ProgramError(f"nodes: expected a name of letters, digits, '_', '.', '-', got {name!r}")
    if not protocol.is_program(program) or isinstance(program, System):
        raise ProgramError(f"nodes[{name!r}]: {protocol.describe_non_program(program)}")
    return program


def prepare_systems(described: object, tell: Callable[[str], None]) -> None:
    """Let a whole system, or those in a mapping, obtain what they need. It has to precede their expansion."""
    __tracebackhide__ = True
    for value in described.values() if isinstance(described, Mapping) else [described]:
        if isinstance(value, DistributedSystem):
            prepare: Callable[..., object] = value.prepare  # It may be a coroutine function.
            resolve_awaitable(prepare(tell))


def parts_of(program: Program) -> Mapping[str, Part]:
    """Return the whole systems in a cluster's program, by their keys."""
    return program.parts if isinstance(program, System) else {}


def namespace_problem_of(program: Program) -> str | None:
    """Return why a cluster's program runs in proxy mode, if that is because the machine has no namespaces."""
    return program.namespace_problem if isinstance(program, System) else None


def part_of(program: Program, node: str) -> Part | None:
    """Return the whole system that a node belongs to, if any."""
    return next((part for part in parts_of(program).values() if node in part.programs), None)


def program_of(program: Program, node: str) -> Program:
    """Return the program of one node, given the program or the `System` of its cluster."""
    return program.programs[node] if isinstance(program, System) else program


def group_of(program: Program, node: str) -> str:
    """Return the first node of a `System` that starts with the same program as this one, or else ""."""
    if not isinstance(program, System):
        return ""
    return next(name for name, other in program.programs.items() if other == program.programs[node])
