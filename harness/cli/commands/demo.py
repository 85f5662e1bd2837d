"""`cutheal demo`: partition and heal a real nodecore cluster, and print what each node reports."""

import argparse
import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict
from typing import Any

from cutheal.harness.cli.commands.command_session import add_cluster_options, command_session
from cutheal.harness.cli.commands.demo_scenario import (
    AGENTS,
    CUT_PHASE,
    HEALED_PHASE,
    SERVICES,
    STEADY_PHASE,
    DemoResult,
    Phase,
    run_scenario,
)
from cutheal.harness.cli.commands.output import ExitCode, print_diagnostic, print_result
from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.session import Session
from cutheal.harness.machine.launcher.signal_wakeup import wait_for_signal
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied
from cutheal.harness.nodecore_program.variants import DOCUMENTED
from cutheal.harness.resolver.clusters import resolve
from cutheal.output.differences import describe_differences

PHASE_TITLES = {
    STEADY_PHASE: "1. Before the partition",
    CUT_PHASE: "2. Partition {s1, s2, C1, C2} | {s3, C3}",
    HEALED_PHASE: "3. After the heal",
}

REPAIR_METHODS = {
    "versions": "nodes compare digests, and merge versioned lists",
    "checksums": "each owner sends checksums, and its peers pull",
}
DEFAULT_VERIFY_BY = "versions"

BROWSER_TIMEOUT_REAL_S = 3600.0


def add_command(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Register `cutheal demo`."""
    parser = commands.add_parser(
        "demo",
        help="partition and heal a nodecore cluster, and compare it with the specification",
        description="Start three nodes of nodecore, the service registry that ships with cutheal, and three "
        "clients. Partition the network, heal it, and check each node's state after every step.",
    )
    parser.add_argument("--live", action="store_true", help="show the web UI, and keep the cluster running")
    parser.add_argument(
        "--verify-by",
        choices=list(REPAIR_METHODS),
        default=DEFAULT_VERIFY_BY,
        help="how nodes repair their lists; checksums is the method of Nacos (default: %(default)s)",
    )
    add_cluster_options(parser)
    parser.set_defaults(run=run)


def run(arguments: argparse.Namespace) -> int:
    """Run the demo. Return 0 if all tables match, 1 if one differs, and 2 if a fault was not applied."""
    if arguments.live:
        arguments.node_log_level = "debug"  # The web UI shows messages, which nodes log only at this level.
    verify_by = arguments.verify_by
    config = {} if verify_by == DEFAULT_VERIFY_BY else {"verify_by": verify_by}
    with command_session(arguments) as session, ExitStack() as stack:
        spec = resolve(nodes=3, config=config, profile=DOCUMENTED)
        cluster = session.cluster(spec, owner="cutheal demo")
        if not arguments.json:
            _print_introduction(session, cluster, verify_by)
        if arguments.live:
            stack.enter_context(_web_ui(cluster, config))
        try:
            result = run_scenario(cluster, on_phase=(lambda _: None) if arguments.json else _print_phase)
        except FaultNotApplied as error:
            print_result(arguments, {"fault_not_in_force": str(error)}, f"fault not applied: {error}")
            return ExitCode.FAULT_NOT_APPLIED
        matches = all(phase.matches for phase in result.phases)
        verdict = "PASSED: every table is as specified" if matches else "FAILED: a table differs"
        lines = [
            "cutheal verified the partition by probing every link, from row to column.",
            "The letters stand for connect, request and reply: o is ok, and s is silent.",
            *result.matrices["during"].lines(),
            "",
            verdict,
        ]
        print_result(arguments, _as_json(session, cluster, result), "\n".join(lines))
    return ExitCode.OK if matches else ExitCode.FAILED


@contextmanager
def _web_ui(cluster: Cluster, config: dict[str, str]) -> Iterator[None]:
    """Serve the web UI. Enter the block once a browser connects, and afterwards keep serving until Ctrl-C."""
    from cutheal.harness.interactive.control_api import serve_control_api  # noqa: PLC0415 - takes 0.1 s, and only --live needs it
    from cutheal.harness.interactive.recorded_session import ClusterSetup  # noqa: PLC0415

    mark_arguments, command_line = {"nodes": "3", "profile": json.dumps(DOCUMENTED)}, "cutheal demo --live"
    if config:
        mark_arguments["config"] = json.dumps(config)
        command_line += f" --verify-by {config['verify_by']}"
    setup = ClusterSetup(
        mark_arguments=mark_arguments,
        agents=dict.fromkeys(AGENTS, SERVICES),
        netns=False,
        time_scale=cluster.time_scale,
        command_line=command_line,
    )
    with serve_control_api(cluster, setup) as (console, url):
        print_diagnostic(f"open {url}/ in a browser; the demo starts when the page has loaded")
        wait_for("a browser to connect", lambda: console.events.listeners, bool, BROWSER_TIMEOUT_REAL_S)
        yield
        print_diagnostic("you can now inject faults in the web UI; press Ctrl-C to stop")
        with suppress(KeyboardInterrupt):
            wait_for_signal()


def _print_introduction(session: Session, cluster: Cluster, verify_by: str) -> None:
    print("Started three nodes of nodecore, a service registry:")
    for node in cluster.nodes:
        print(f"  {node.name}  {node.address}  pid {node.pid}")
    print(f"Verify by: {verify_by} ({REPAIR_METHODS[verify_by]})")
    print(f"Proxy: {cluster.links.title}")
    if session.link_backend.hint:
        print(f"  {session.link_backend.hint}")
    print(f"Time scale: {cluster.time_scale} (one second of the nodes' timers takes {cluster.time_scale} s)")
    print()
    print("The clients C1, C2 and C3 each register with three services. A table row shows")
    print("one node's view: its healthy members, and each service's clients and (owner).")
    print("Each table is compared with what nodecore's protocol specifies.")
    print()


def _print_phase(phase: Phase) -> None:
    from rich.console import Console  # noqa: PLC0415 - takes 50 ms, and --json does not need it
    from rich.table import Table  # noqa: PLC0415

    verdict = "as specified" if phase.matches else "DIFFERS from the specification"
    print(f"{PHASE_TITLES[phase.name]}: {verdict}")
    table = Table("node", "healthy", *SERVICES)
    if phase.seen is not None:
        for difference in describe_differences(phase.seen, phase.expected):
            print(f"  {difference}")
        for node, row in phase.seen.lists.items():
            owners = phase.seen.owners[node]
            cells = [f"{row[service]}  ({owners[service]})" for service in SERVICES]
            table.add_row(node, phase.seen.healthy[node], *cells)
    Console().print(table)
    if not phase.matches:
        print(f"expected:\n{phase.expected.text()}")
    print()


def _as_json(session: Session, cluster: Cluster, result: DemoResult) -> dict[str, Any]:
    return {
        "links": {"backend": session.link_server.backend, "version": session.link_server.version},
        "time_scale": cluster.time_scale,
        "verify_by": cluster.nodes[0].plan.config.get("verify_by", DEFAULT_VERIFY_BY),
        "nodes": [{"name": node.name, "address": node.address, "pid": node.pid} for node in cluster.nodes],
        "agents": [
            {"name": agent.name, "instance": str(agent.instance), "pid": agent.pid}
            for agent in cluster.agents
        ],
        "phases": [asdict(phase) | {"matches": phase.matches} for phase in result.phases],
        "matrix": {name: matrix.as_json() for name, matrix in result.matrices.items()},
    }
