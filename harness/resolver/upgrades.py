"""Decides whether a node can be restarted with another program, as in a rolling upgrade.

A node's addresses, links and network namespace are set up once, for the program with which the cluster
starts. Another program can take its place only if it needs the same ones.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from weakref import WeakKeyDictionary

from cutheal.execution.coroutines import resolve_awaitable
from cutheal.harness.plan.group import Part, prefix_of
from cutheal.harness.plan.node_spec import NodeSpec
from cutheal.harness.programs import protocol
from cutheal.harness.programs.distributed import DistributedSystem
from cutheal.harness.programs.forms import is_container
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.protocol import Program, ProgramError
from cutheal.harness.resolver.clusters import Description, prepare_systems
from cutheal.harness.resolver.mappings import in_mode, with_current_file
from cutheal.harness.resolver.nodes import resolve_node, with_ports

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

_VERSIONS: WeakKeyDictionary[Part, list[tuple[DistributedSystem, Mapping[str, Program]]]] = (
    WeakKeyDictionary()
)
"""The programs of each system's further versions. They are compared by identity, so each is made once."""


def nodes_meant(specs: Sequence[NodeSpec], new: Description) -> list[str]:
    """Return the nodes that the `upgrade_to=` of a nemesis is meant for. Raises ProgramError."""
    parts = {spec.name: spec.part for spec in specs if spec.part}
    names = [spec.name for spec in specs]
    if isinstance(new, Mapping):
        known = [*names, *dict.fromkeys(part.key for part in parts.values())]
        if unknown := sorted(set(new) - set(known)):
            raise ProgramError(f"upgrade_to: expected the nodes {', '.join(known)}, got {unknown[0]!r}")
        return [name for name in names if name in new or (name in parts and parts[name].key in new)]
    if isinstance(new, DistributedSystem):
        meant = [name for name, part in parts.items() if type(part.system) is type(new)]
        if len({parts[name] for name in meant}) != 1:
            raise ProgramError(
                f"upgrade_to: expected a cluster with exactly one {new.name}; to choose one of "
                'several, pass its key, as in {"db": ...}'
            )
        return meant
    if len({spec.family for spec in specs}) > 1:
        raise ProgramError("upgrade_to: the nodes run different programs, so pass a program for each name")
    return names


def new_program_of(new: Description, first: NodeSpec, on_progress: Callable[[str], None]) -> Program:
    """Return the program that is meant for a node, given its first spec. Raises ProgramError if none is."""
    node, part = first.name, first.part
    if isinstance(new, Mapping):
        name = part.key if part and node not in new else node
        if name not in new:
            raise ProgramError(f"cannot upgrade {node}: there are new programs only for {list(new)}")
        new = new[name]
    program: object = new
    if isinstance(new, DistributedSystem):
        if part is None:
            raise ProgramError(f"cannot upgrade {node} to {new.name}: it is not a node of such a system")
        prepare_systems(new, on_progress)
        new = in_mode(with_current_file(new), netns=first.netns)
        program = first.program if new == part.system else _programs_of(part, new)[first.like or node]
    if not protocol.is_program(program):
        raise ProgramError(f"cannot upgrade {node}: {protocol.describe_non_program(program)}")
    return program


def _programs_of(part: Part, new: DistributedSystem) -> Mapping[str, Program]:
    """Return the programs of a system's nodes in another version. Raises ProgramError for a misfit."""
    versions = _VERSIONS.setdefault(part, [])
    for version, programs in versions:
        if version == new:
            return programs
    if type(new) is not type(part.system):
        raise ProgramError(f"cannot upgrade {part} to {new.name}, which is another system")
    programs = resolve_awaitable(new.programs(prefix_of(part.key)))
    problem = resolve_awaitable(part.system.upgrade_problem(new))
    initial = resolve_awaitable(part.system.programs(prefix_of(part.key)))
    if programs.keys() != initial.keys():
        problem = f"it has {len(initial)} nodes, and the new version would have {len(programs)}"
    if problem:
        raise ProgramError(f"cannot upgrade {part}: {problem}")
    versions.append((new, programs))
    return programs


def resolve_upgrade(
    current: NodeSpec,
    program: Program,
    plan: NodePlan,
    on_progress: Callable[[str], None],
    *,
    keeps_data: bool,
) -> NodeSpec:
    """Return a node's spec with another program, after obtaining what that needs, such as its image.

    Raises:
        ProgramError: The program does not fit the node, or could not be started at all.
        NoContainers: Its image could not be obtained.
    """
    new = resolve_node(current.name, program)
    new = replace(
        new,
        like=current.like,
        part=current.part,
        family=current.family,
        variant=current.variant,
        is_users=current.is_users,
    )
    if current.part:
        new = replace(new, join=current.join, leave=current.leave)
    problem = _different_kind(current, new)
    if problem is None:
        if new.prepare:
            new.prepare(on_progress)  # The ports and volumes of a container depend on its image.
            new = with_ports(new)
        problem = next(_different_settings(current, new), None)
    if problem is None and keeps_data:
        problem = _missing_volume(current.program, program, plan)
    if problem is None:
        problem = _start_problem(new, plan)
    if problem is not None:
        raise ProgramError(f"cannot upgrade {plan.name} to {program.name}: {problem}")
    return new


def _different_kind(current: NodeSpec, new: NodeSpec) -> str | None:
    if bool(current.container) != bool(new.container):
        return "either both programs or neither must be a Container"
    if current.netns != new.netns:
        return f"expected netns={current.netns}, as the node has now"
    return None


def _different_settings(current: NodeSpec, new: NodeSpec) -> Iterator[str]:
    current_settings = _fixed_settings(current)
    for name, value in _fixed_settings(new).items():
        if value != current_settings[name]:
            yield f"its {name} would change from {current_settings[name]!r} to {value!r}; keep it the same"
    if missing := sorted(current.program.capabilities - new.program.capabilities):
        yield f"the new program {protocol.describe_missing(missing[0])}"


def _fixed_settings(spec: NodeSpec) -> dict[str, object]:
    """Return the settings from which a node's network is built, by the names that messages use."""
    named_ports = dict(spec.ports)
    settings: dict[str, object] = {
        "port": named_ports.pop("", 0) or None,
        "set of named ports": named_ports,
        "use of {peer_port}": spec.program.has_peer_port,
    }
    if spec.container:
        settings["list of host names"] = list(spec.container.host_names)
        settings["on_host_of="] = spec.container.on_host_of
        settings["outside="] = dict(spec.container.outside)
    if not spec.netns:
        settings["use of an advertised address"] = spec.has_front_door
        settings["sometimes_closed="] = sorted(spec.sometimes_closed)
        settings["probe_path="] = spec.probing if isinstance(spec.probing, str) else None
    return settings


def _missing_volume(current: Program, new: Program, plan: NodePlan) -> str | None:
    current_container, new_container = getattr(current, "runs", None), getattr(new, "runs", None)
    if not is_container(current_container) or not is_container(new_container):
        return None
    from cutheal.harness.programs.containers import private_volumes  # noqa: PLC0415 - optional part

    kept = private_volumes(new_container, plan)
    for identity, volume in private_volumes(current_container, plan).items():
        if identity not in kept:
            return (
                f"it would not see the data in the volume {volume!r}; add that to volumes=, or pass wipe=True"
            )
    return None


def _start_problem(new: NodeSpec, plan: NodePlan) -> str | None:
    """Find a missing executable or a wrong placeholder now, while the node is still running."""
    if new.container:  # Preparing a container's start would reset the node's status.
        return None
    try:
        new.program.start(plan)
    except ProgramError as error:
        return str(error)
    return None
