"""Reads a user's program into the `NodeSpec` of one node."""

import re
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from cutheal.harness.plan.node_spec import ContainerSpec, NodeSpec, ReadinessHint
from cutheal.harness.programs.external import ExternalProgram
from cutheal.harness.programs.forms import Command, Function, Wsgi, is_container
from cutheal.harness.programs.protocol import Program
from cutheal.harness.programs.readiness import LogLine, TcpOpen, unmet
from cutheal.harness.programs.variant import Variant
from cutheal.harness.resolver.consul import is_consul_without_address

BOOT_REAL_S = 10.0
CONTAINER_BOOT_REAL_S = 60.0
"""Engines start containers one after another, and many images initialize their data on the first start."""

OPTIONAL_ATTRIBUTES = (
    "calls_all_it_sees",
    "default_time_scale",
    "follows_time_scale",
    "logs_timestamps",
    "main_signal",
    "metrics",
    "netns",
    "outline",
    "resets_quickly",
    "timeout_s",
    "uses_only_links",
)
"""The fields of `NodeSpec` that any program can set with an attribute of the same name."""

_INTERPRETER = re.compile(r"(?:ba|da)?sh|python[\d.]*|node|ruby|perl|java|env")


def resolve_node(name: str, program: Program) -> NodeSpec:
    """Return the specification of a node on its own. That of a container lacks what `with_ports` adds."""
    spec = NodeSpec(name=name, program=program, is_users=not is_ready_made(program))
    spec = _external(spec, program) if isinstance(program, ExternalProgram) else _custom(spec, program)
    optional: dict[str, Any] = {
        key: getattr(program, key) for key in OPTIONAL_ATTRIBUTES if hasattr(program, key)
    }
    for key, expected in (("version", str), ("variant", Variant)):
        if isinstance(value := getattr(program, key, None), expected):  # These names may mean something else.
            optional[key] = value
    spec = replace(spec, **optional)
    return spec if spec.container else with_ports(spec)


def with_ports(spec: NodeSpec) -> NodeSpec:
    """Add what depends on a program's ports. Those of a container are known only after `prepare`."""
    program = spec.program
    if not isinstance(program, ExternalProgram):
        return spec
    return replace(
        spec,
        ports=program.ports,
        has_port=program.has_port,
        watches_server=program.watches_server,
        readiness_hint=_readiness_hint(program),
    )


def is_ready_made(description: object) -> bool:
    """Return whether a program or a system is one of cutheal's, or a subclass of one."""
    packages = ("cutheal.systems.", "cutheal.harness.nodecore_program.")
    return any(base.__module__.startswith(packages) for base in type(description).__mro__)


def _custom(spec: NodeSpec, program: Program) -> NodeSpec:
    """Add what applies to a class that implements `Program` itself, as nodecore's does."""
    return replace(
        spec,
        software=program.name,
        boot_real_s=program.boot_real_s,
        ports=getattr(program, "ports", {}),
        probing=getattr(program, "probe_path", None) or getattr(program, "probe", None),
    )


def _external(spec: NodeSpec, program: ExternalProgram) -> NodeSpec:
    runs = program.runs
    default_boot_real_s = CONTAINER_BOOT_REAL_S if is_container(runs) else BOOT_REAL_S
    spec = replace(
        spec,
        software=_software(program),
        boot_real_s=default_boot_real_s if program.boot_real_s is None else program.boot_real_s,
        after=program.after,
        before=program.before,
        form=program.form,
        join=program.join,
        leave=program.leave,
        restart=program.restart,
        takes_restart_policy=True,
        netns=bool(runs.netns),
        has_front_door=program.has_front_door,
        probing=program.probe_path or program.probe,  # A path also shows which probes have arrived.
        needs_single_address=partial(is_consul_without_address, runs),
        data=program.data,
        digest=program.digest,
        readiness=program.readiness,
        read_leader=None if program.leader is None else program._read_leader,  # noqa: SLF001 - not for tests
    )
    if isinstance(runs, Command):
        return replace(
            spec,
            sometimes_closed=runs.sometimes_closed,
            unix_socket=runs.unix_socket,
            private_tmp=runs.private_tmp,
        )
    if is_container(runs):
        container = ContainerSpec(
            host_names=runs.names_of_container,
            on_host_of=runs.on_host_of,
            outside=runs.ways_out,
            restarts_itself=bool(runs.restart),
            shares_volumes=bool(runs.shares_volumes),
        )
        return replace(spec, container=container, prepare=runs.prepare)
    return spec


def _software(program: ExternalProgram) -> object:
    """Return what a program runs, without its settings."""
    runs = program.runs
    if isinstance(runs, Wsgi | Function):
        return runs.code
    if not isinstance(runs, Command):
        return tuple(runs.build) or runs.image
    if _INTERPRETER.fullmatch(runs.name):
        scripts = [Path(argument).name for argument in runs.argv[1:] if not argument.startswith("-")]
        return runs.name, *scripts[:1]
    return runs.name


def _readiness_hint(program: ExternalProgram) -> ReadinessHint | None:
    """Return why this kind of node may fail its readiness check although nothing is wrong with it."""
    runs, check = program.runs, program.ready
    if isinstance(check, LogLine) and not isinstance(runs, Wsgi | Function):  # Those two are unbuffered.
        return ReadinessHint(unmet(check), "if it buffers its output, run it as `stdbuf -oL COMMAND`")
    if not isinstance(check, TcpOpen):
        return None
    if isinstance(runs, Wsgi):
        return ReadinessHint(
            unmet(check), "a Wsgi node listens only after its factory has returned the application"
        )
    if program.ports.get("") or (isinstance(runs, Command) and runs.names_its_port):
        return None
    return ReadinessHint(unmet(check), 'if it does not listen on a port, use ready=LogLine("...")')
