"""`cutheal up`: runs a cluster until Ctrl-C, for interactive use or for another program."""

import argparse
import json
import os
import re
import shlex
import signal
import sys
import warnings
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from cutheal import dependencies
from cutheal.harness.cli.commands.command_session import add_cluster_options, command_session
from cutheal.harness.cli.commands.demo_scenario import SERVICES
from cutheal.harness.cli.commands.output import ExitCode, add_integer_option, print_diagnostic
from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.session import Session
from cutheal.harness.cluster.snapshot import describe_versions, versions_run
from cutheal.harness.faults.node_links import Channel
from cutheal.harness.interactive.control_api import serve_control_api
from cutheal.harness.interactive.recorded_session import ClusterSetup
from cutheal.harness.machine.launcher.signal_wakeup import wait_for_signal
from cutheal.harness.nodecore_program.program import runs_raft
from cutheal.harness.plan.cluster_plan import ClusterPlan
from cutheal.harness.programs.compose import Compose
from cutheal.harness.programs.protocol import BadSpec, Capability, ProgramError, require
from cutheal.harness.resolver.clusters import Description, prepare_systems, resolve, with_defaults
from cutheal.harness.resolver.named import description_named
from cutheal.harness.resolver.settings import NETNS_NODES_MAX, NODES_DEFAULT, NODES_MAX, TIME_SCALE_DEFAULT

if TYPE_CHECKING:
    from cutheal.systems import ReadyMade

AGENTS_MAX = 1000
"""There is a limit because each agent is a process."""


def add_command(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Register the `up` subcommand."""
    parser = commands.add_parser(
        "up",
        help="start a cluster and inject faults interactively",
        description="Start a cluster that runs until Ctrl-C. On a terminal, a prompt accepts commands such "
        "as `partition s1 | s2 s3`, `kill leader`, `ask s1 GET /`, `heal` and `save test_found.py`; "
        "`help` lists them. "
        "The printed control URL serves a web UI and accepts the same commands as JSON: "
        'POST URL/commands with {"command": "partition", "sides": [["s1"], ["s2", "s3"]]}.',
    )
    parser.add_argument(
        "files",
        nargs="*",
        metavar="SYSTEM_OR_FILE",
        help="a ready-made system, such as redis-sentinel, or Compose files whose services are the nodes",
    )
    parser.add_argument(
        "--nodes",
        type=int,
        metavar="N",
        help=f"number of nodes, from 1 to {NODES_MAX}, or to {NETNS_NODES_MAX} in namespace mode "
        f"(default: {NODES_DEFAULT}, or what a ready-made system has)",
    )
    parser.add_argument(
        "--version",
        dest="server_version",
        metavar="VERSION",
        help="version of a ready-made system, such as 16 or valkey-9; it is fetched if it is not installed",
    )
    add_integer_option(
        parser, "--agents", "nodecore: number of heartbeat clients", 0, least=0, most=AGENTS_MAX
    )
    parser.add_argument("--cp", action="store_true", help="nodecore: also run Raft, for persistent data")
    parser.add_argument(
        "--program",
        metavar="NAME",
        help="system under test, such as shop.programs:SHOP or shop/programs.py:SHOP (default: nodecore)",
    )
    parser.add_argument(
        "--disk", action="store_true", help="give each node a simulated disk, for `lose_power` and `disk`"
    )
    parser.add_argument("--until-eof", action="store_true", help="exit when stdin is closed")
    parser.add_argument(
        "--speed",
        type=float,
        metavar="K",
        help="time dilation in namespace mode: the nodes' clocks run K times as fast, from 1 to 20",
    )
    add_cluster_options(parser)
    parser.set_defaults(run=_run)


def _run(arguments: argparse.Namespace) -> int:
    """Run a cluster until SIGINT or SIGTERM, which are the normal way to stop it."""
    plan = _plan(arguments)
    if problem := plan.namespace_problem:
        print_diagnostic(f"using proxy mode, as network namespaces are unavailable: {problem}")
    for stop_signal in (signal.SIGINT, signal.SIGTERM):  # A shell starts background jobs with SIGINT ignored.
        signal.signal(stop_signal, signal.default_int_handler)
    with command_session(arguments) as session:
        cluster = session.cluster(plan, owner="cutheal up", on_progress=print_diagnostic)
        setup = _cluster_setup(arguments, plan, cluster)
        for name, services in setup.agents.items():
            cluster.agent(name, services)
        with suppress(KeyboardInterrupt), serve_control_api(cluster, setup) as (console, control_url):
            has_prompt = not arguments.json and _is_foreground_terminal()
            if arguments.json:
                print(json.dumps(_json_summary(session, cluster, control_url)), flush=True)
            else:
                lines = _address_lines(session, cluster)
                lines += _usage_lines(plan, cluster, control_url, has_prompt=has_prompt)
                print("\n".join(lines), flush=True)
            if has_prompt:
                dependencies.require("prompt-toolkit")
                from cutheal.harness.interactive.prompt import run_prompt  # noqa: PLC0415 - takes 0.2 s

                run_prompt(console)
            elif arguments.until_eof:
                wait_for_signal(sys.stdin.fileno())
            else:
                wait_for_signal()
    return ExitCode.OK


def _plan(arguments: argparse.Namespace) -> ClusterPlan:
    arguments.system = _system_named(arguments.files)
    if arguments.system is None:
        if arguments.server_version is not None:
            raise BadSpec("--version needs a ready-made system, as in `cutheal up postgres --version 16`")
        return _compose_plan(arguments) if arguments.files else _program_plan(arguments)
    if arguments.program or arguments.agents or arguments.cp:
        raise BadSpec("a ready-made system cannot be used with --program, --agents or --cp")
    system = arguments.system(**_system_keywords(arguments))
    system.prepare(print_diagnostic)
    return resolve(program=system, speed=arguments.speed, disk=arguments.disk)


def _system_keywords(arguments: argparse.Namespace) -> dict[str, object]:
    given = {"nodes": arguments.nodes, "version": arguments.server_version}
    return {name: value for name, value in given.items() if value is not None}


def _system_named(files: Sequence[str]) -> type[ReadyMade] | None:
    """Return the ready-made system that the only argument names, as `redis-sentinel` or `RedisSentinel`."""
    if len(files) != 1 or not re.fullmatch(r"[\w-]+", files[0]) or Path(files[0]).is_file():
        return None
    from cutheal.systems import BY_NAME  # noqa: PLC0415 - other commands do not need it

    letters = re.sub(r"[-_]", "", files[0].lower())
    for name, system in BY_NAME.items():
        if letters == name.replace("-", ""):
            return system
    if Path(files[0]).is_dir():
        return None
    raise BadSpec(f"there is no file or system {files[0]!r}; the systems are {', '.join(BY_NAME)}")


def _compose_plan(arguments: argparse.Namespace) -> ClusterPlan:
    if arguments.program or arguments.agents or arguments.cp:
        raise BadSpec(
            "a Compose file defines all nodes, so it cannot be used with --program, --agents or --cp"
        )
    with warnings.catch_warnings(record=True) as caught_warnings:
        warnings.simplefilter("always")
        plan = resolve(nodes=Compose(*arguments.files), speed=arguments.speed, disk=arguments.disk)
    for warning in caught_warnings:
        print_diagnostic(str(warning.message))
    return plan


def _program_plan(arguments: argparse.Namespace) -> ClusterPlan:
    keywords = {"cp": arguments.cp, "speed": arguments.speed, "disk": arguments.disk}
    named = partial(_load_description, arguments.program) if arguments.program else None
    given = with_defaults(keywords, nodes=arguments.nodes, description=named)
    try:
        plan = resolve(**given)
    except BadSpec as error:
        # The message names the Python argument, but the user typed the option.
        message = str(error).replace("cp=True", "--cp").replace("disk=True", "--disk")
        raise BadSpec(message) from error
    if arguments.agents:
        require(plan, Capability.SERVICES, f"--agents {arguments.agents}")
    return plan


def _load_description(name: str) -> Description:
    try:
        description = description_named(name)
        prepare_systems(description, print_diagnostic)
    except ProgramError as error:
        raise BadSpec(f"--program: {error}") from error
    return description


def _cluster_setup(arguments: argparse.Namespace, plan: ClusterPlan, cluster: Cluster) -> ClusterSetup:
    """Return what a saved test needs in order to start the same cluster."""
    command_line = ["cutheal up", *arguments.files]
    if arguments.server_version:
        command_line += ["--version", shlex.quote(arguments.server_version)]
    if arguments.program:
        command_line += ["--program", arguments.program]
    time_scale = plan.time_scale or arguments.time_scale
    return ClusterSetup(
        mark_arguments=_mark_arguments(arguments, plan),
        program=f"cutheal.systems:{arguments.system.__name__}" if arguments.system else arguments.program,
        nodes=[node.name for node in cluster.nodes],
        agents={f"C{number}": SERVICES for number in range(1, arguments.agents + 1)},
        netns=plan.netns,
        has_disks=arguments.disk,
        time_scale=1 / plan.speed if plan.speed else time_scale,
        command_line=" ".join(command_line),
    )


def _mark_arguments(arguments: argparse.Namespace, plan: ClusterPlan) -> dict[str, str]:
    """Translate the options into the arguments of `pytest.mark.cluster`, each as Python source code."""
    mark_arguments = {}
    if arguments.system:
        keywords = ", ".join(
            f"{name}={json.dumps(value)}" for name, value in _system_keywords(arguments).items()
        )
        mark_arguments["program"] = f"{arguments.system.__name__}({keywords})"
    elif arguments.files:
        mark_arguments["nodes"] = f"Compose({', '.join(map(repr, arguments.files))})"
    elif plan.template:
        mark_arguments["nodes"] = str(len(plan.nodes))
    if arguments.cp:
        mark_arguments["cp"] = "True"
    if arguments.disk:
        mark_arguments["disk"] = "True"
    if arguments.program:
        is_mapping = plan.template is None and "" not in plan.parts
        mark_arguments["nodes" if is_mapping else "program"] = arguments.program.rpartition(":")[2]
    if arguments.speed:
        mark_arguments["speed"] = f"{arguments.speed:g}"
    elif arguments.time_scale != TIME_SCALE_DEFAULT and plan.time_scale is None:
        mark_arguments["time_scale"] = f"{arguments.time_scale:g}"
    return mark_arguments


def _is_foreground_terminal() -> bool:
    """Return whether a prompt can be shown. A background job that read the terminal would get SIGTTIN."""
    if not (sys.stdin.isatty() and sys.stdout.isatty()):
        return False
    try:
        return os.tcgetpgrp(sys.stdin.fileno()) == os.getpgrp()
    except OSError:  # It is not this process's controlling terminal, so job control does not apply.
        return True


def _json_summary(session: Session, cluster: Cluster, control_url: str) -> dict[str, object]:
    nodes = []
    for node in cluster.nodes:
        entry = {
            "name": node.name,
            "client_url": f"http://{node.plan.client_address}",
            "peer_url": f"http://{node.plan.peer_address}",
            "pid": node.pid,
        }
        if runs_raft(node.plan):
            entry["raft"] = node.plan.ports[Channel.RAFT]
        nodes.append(entry)
    agents = [
        {"name": agent.name, "instance": str(agent.instance), "pid": agent.pid} for agent in cluster.agents
    ]
    proxy = session.link_server
    links = {"backend": proxy.backend, "version": proxy.version, "api": f"http://{proxy.api_address}"}
    summary: dict[str, object] = {"nodes": nodes, "agents": agents, "links": links, "control": control_url}
    systems = [
        {"key": key, "url": cluster[key].url, "addresses": list(map(str, cluster[key].addresses))}
        | _primary_of(cluster, key)
        for key in cluster.parts.deployment.systems
    ]
    return summary | {"systems": systems} if systems else summary


def _primary_of(cluster: Cluster, key: str) -> dict[str, str]:
    if key not in cluster.parts.deployment.primaries:
        return {}
    return {"primary_url": cluster[key].primary_url, "primary_address": str(cluster[key].primary_address)}


def _address_lines(session: Session, cluster: Cluster) -> list[str]:
    """Return a line for each node, for each agent, and for the proxy."""
    uses_proxy = not cluster.links.uses_namespaces
    # A whole system, or a program in a namespace, may speak any protocol.
    scheme = "http://" if uses_proxy and not cluster.parts.deployment.systems else ""
    lines = []
    for node in cluster.nodes:
        raft = f"  raft {node.plan.ports[Channel.RAFT]}" if runs_raft(node.plan) else ""
        lines.append(f"{node.name}  {scheme}{node.address}{raft}  pid {node.pid}  log {node.log.path}")
    lines += [f"{agent.name}  {agent.instance}  pid {agent.pid}" for agent in cluster.agents]
    if versions := describe_versions({node.name: versions_run(node) for node in cluster.nodes}):
        lines.append(f"versions  {versions}")
    for key in cluster.parts.deployment.systems:
        addresses = {"url": cluster[key].url, **_primary_of(cluster, key)}
        lines += [f"{name}{key and f' of {key}'}  {value}" for name, value in addresses.items()]
    if uses_proxy:
        lines.append(f"links  {cluster.links.title}  http://{session.link_server.api_address}/proxies")
    return lines


def _usage_lines(plan: ClusterPlan, cluster: Cluster, control_url: str, *, has_prompt: bool) -> list[str]:
    """Return the lines that tell the user what to do next."""
    node_url = f"http://{cluster.nodes[0].address}"
    lines = []
    if runs_raft(cluster.nodes[0].plan):
        register_url = f"{node_url}/nacos/v1/ns/instance?serviceName=orders&ip=127.0.0.1&port=8080"
        lines.append(f"try: curl -X POST '{register_url}&ephemeral=false'; curl '{node_url}/cutheal/raft'")
    elif Capability.SERVICES in plan.capabilities:
        lines.append(f"try: curl '{node_url}/nacos/v1/ns/instance/list?serviceName={SERVICES[0]}'")
    lines.append(f"control  {control_url}  (open it in a browser for the web UI)")
    if has_prompt:
        lines.append("Type `help` to list the commands. Press Tab to complete a word, or Ctrl-D to exit.")
    else:
        lines.append("Press Ctrl-C to stop the cluster.")
    return lines
