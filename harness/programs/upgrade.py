"""Decides whether a node can be restarted with another program, as in a rolling upgrade.

A node's addresses, links and network namespace are set up once, for the program with which the cluster
starts. Another program can take its place only if it needs the same ones.
"""

from collections.abc import Callable, Iterator, Mapping

from cutheal.harness.programs import protocol
from cutheal.harness.programs.distributed import DistributedSystem
from cutheal.harness.programs.forms import is_container
from cutheal.harness.programs.part import Part
from cutheal.harness.programs.plan import NodePlan
from cutheal.harness.programs.protocol import Program, ProgramError
from cutheal.harness.programs.system import System, prepare_systems

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

NewProgram = Program | DistributedSystem | Mapping[str, Program | DistributedSystem]
"""A program or a system, or one for each name of a node or a system, such as those of a Compose file."""


def new_program_of(
    new: NewProgram, node: str, part: Part | None, on_progress: Callable[[str], None]
) -> Program:
    """Return the program that is meant for one node of a part. Raise ProgramError if there is none."""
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
        program = part.programs_of(new)[node]
    if not protocol.is_program(program) or isinstance(program, System):
        raise ProgramError(f"cannot upgrade {node}: {protocol.describe_non_program(program)}")
    return program


def prepare_upgrade(
    current: Program, new: Program, plan: NodePlan, on_progress: Callable[[str], None], *, keeps_data: bool
) -> None:
    """Obtain what the new program needs, such as its image, and check that it fits the node.

    Raises:
        ProgramError: It does not fit, or could not be started at all.
        NoContainers: Its image could not be obtained.
    """
    problem = _different_kind(current, new)
    if problem is None:
        protocol.prepare(new, on_progress)  # The ports and volumes of a container depend on its image.
        problem = next(_different_settings(current, new), None)
    if problem is None and keeps_data:
        problem = _missing_volume(current, new, plan)
    if problem is None:
        problem = _start_problem(new, plan)
    if problem is not None:
        raise ProgramError(f"cannot upgrade {plan.name} to {new.name}: {problem}")


def _different_kind(current: Program, new: Program) -> str | None:
    if bool(protocol.names_of_container(current)) != bool(protocol.names_of_container(new)):
        return "either both programs or neither must be a Container"
    if protocol.uses_netns(current) != protocol.uses_netns(new):
        return f"expected netns={protocol.uses_netns(current)}, as the node has now"
    return None


def _different_settings(current: Program, new: Program) -> Iterator[str]:
    current_settings = _fixed_settings(current)
    for name, value in _fixed_settings(new).items():
        if value != current_settings[name]:
            yield f"its {name} would change from {current_settings[name]!r} to {value!r}; keep it the same"
    if missing := sorted(current.capabilities - new.capabilities):
        yield f"the new program {protocol.describe_missing(missing[0])}"


def _fixed_settings(program: Program) -> dict[str, object]:
    """Return the settings from which a node's network is built, by the names that messages use."""
    named_ports = dict(protocol.ports_of(program))
    settings: dict[str, object] = {
        "port": named_ports.pop("", 0) or None,
        "set of named ports": named_ports,
        "use of {peer_port}": program.has_peer_port,
    }
    if protocol.uses_netns(program):
        settings["list of host names"] = list(protocol.names_of_container(program))
        settings["on_host_of="] = protocol.host_of(program)
        settings["outside="] = dict(protocol.ways_out(program))
    else:
        probing = protocol.probing_of(program)
        settings["use of an advertised address"] = protocol.advertises_proxy(program)
        settings["sometimes_closed="] = sorted(protocol.sometimes_closed(program))
        settings["probe_path="] = probing if isinstance(probing, str) else None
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


def _start_problem(new: Program, plan: NodePlan) -> str | None:
    """Find a missing executable or a wrong placeholder now, while the node is still running."""
    if protocol.names_of_container(new):  # Preparing a container's start would reset the node's status.
        return None
    try:
        new.start(plan)
    except ProgramError as error:
        return str(error)
    return None
