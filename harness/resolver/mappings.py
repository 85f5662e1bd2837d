"""Resolves `nodes={...}`: programs and whole systems by name, as a dictionary or a Compose file has them."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from cutheal.execution.coroutines import resolve_awaitable
from cutheal.harness.faults.node_links import SAFE_NAME
from cutheal.harness.plan.cluster_plan import make_part
from cutheal.harness.plan.group import prefix_of
from cutheal.harness.plan.node_spec import NodeSpec
from cutheal.harness.programs.distributed import DistributedSystem
from cutheal.harness.programs.protocol import Program, ProgramError, describe_non_program, is_program
from cutheal.harness.resolver import platform
from cutheal.harness.resolver.nodes import is_ready_made, resolve_node

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


Described = Mapping[str, Program | DistributedSystem]
"""What a test passes as `nodes=`. The name "" stands for a system that it passes as `program=`."""


def resolve_mapping(
    described: Described, *, has_speed: bool, find_namespace_problem: Callable[[], str | None]
) -> tuple[dict[str, NodeSpec], str | None]:
    """Return the nodes of a mapping, in its order, with those of each system in the system's place.

    The second result says why this machine has no namespaces, if the systems run without them for that.

    Raises:
        ProgramError: A name is invalid, a value is not a program, or only some programs use namespaces.
        NamespacesUnavailable: Something needs namespaces that this machine does not allow.
    """
    if not described:
        raise ProgramError("nodes: expected at least one name and its program, got an empty mapping")
    systems = {key: value for key, value in described.items() if isinstance(value, DistributedSystem)}
    if "" in systems and len(described) > 1:
        raise ProgramError("nodes: expected a name for each system, got ''")
    singles = _in_families([_checked(name, described[name]) for name in described if name not in systems])
    platform.require_linux_if_needed(singles, systems.values())

    # A system without a `netns` of its own follows the others, or else what the machine allows.
    chosen = {spec.name: spec.netns for spec in singles}
    chosen |= {key: system.netns for key, system in systems.items() if system.netns is not None}
    if len(chosen) == len(described) or not all(chosen.values()):
        netns, problem = any(chosen.values()), None
    elif (problem := find_namespace_problem()) is None:
        netns = True
    else:
        platform.refuse_without_namespaces(problem, list(chosen), has_speed=has_speed)
        netns = False

    by_key = {spec.name: [spec] for spec in singles}
    by_key |= {key: _nodes_of_system(key, in_mode(system, netns=netns)) for key, system in systems.items()}
    nodes: dict[str, NodeSpec] = {}
    for key in described:
        for spec in by_key[key]:
            if spec.name in nodes or (spec.name != key and spec.name in described):
                raise ProgramError(f"nodes: two nodes or systems would have the name {spec.name!r}")
            nodes[spec.name] = spec
    without_netns = [name for name, spec in nodes.items() if not spec.netns]
    if 0 < len(without_netns) < len(nodes):
        raise ProgramError(
            f"nodes: either all programs or none must have netns=True; {', '.join(without_netns)} lack it"
        )
    return nodes, problem


def with_current_file[T](description: T) -> T:
    """Return a copy of a ready-made system that has a `config_file`. The copy has read that file just now."""
    has_file = is_ready_made(description) and getattr(description, "config_file", None)
    return replace(description) if has_file else description  # type: ignore[type-var]


def in_mode(system: DistributedSystem, *, netns: bool) -> DistributedSystem:
    """Return a system that runs with or without namespaces, unless it has made that choice itself."""
    return replace(system, netns=netns) if system.netns is None else system  # type: ignore[type-var]


def _nodes_of_system(key: str, system: DistributedSystem) -> list[NodeSpec]:
    prefix = prefix_of(key)
    programs = resolve_awaitable(system.programs(prefix))
    specs = [_checked(name, program) for name, program in programs.items()]
    for spec in specs:
        if not spec.name.startswith(prefix) or spec.netns != system.netns:
            raise ProgramError(
                f"{system.name}: programs() has to return programs with netns={system.netns}, under names "
                f"that begin with its argument, but {spec.name!r} is not such a node"
            )
        # Only then does it get an IP address of its own, by which cutheal knows its own connections.
        if not system.netns and not spec.ports.get(""):
            raise ProgramError(
                f"{system.name}: without namespaces, {spec.name} needs a fixed port; give it port="
            )
    part = make_part(key, system, specs, is_ready_made=is_ready_made(system)) if specs else None
    if part is None or not part.writers:
        raise ProgramError(f"{system.name}: expected at least one node that serves clients, got none")
    if type(system).join is not DistributedSystem.join:
        specs = [replace(spec, join=system.join, leave=system.leave) for spec in specs]
    return [replace(spec, part=part, is_users=not part.is_ready_made) for spec in _in_families(specs)]


def _checked(name: str, program: object) -> NodeSpec:
    if not SAFE_NAME.fullmatch(str(name)):
        raise ProgramError(f"nodes: expected a name of letters, digits, '_', '.', '-', got {name!r}")
    if not is_program(program):
        raise ProgramError(f"nodes[{name!r}]: {describe_non_program(program)}")
    return resolve_node(name, program)


def _in_families(specs: Sequence[NodeSpec]) -> list[NodeSpec]:
    """Give each node the name of the first one with an equal program. Programs need not be hashable."""
    programs = [spec.program for spec in specs]
    return [replace(spec, family=specs[programs.index(spec.program)].name) for spec in specs]
