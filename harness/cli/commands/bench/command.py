"""The command line of `cutheal bench`."""

import argparse
import json
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from cutheal.harness.cli.commands.bench.boot_time import boot
from cutheal.harness.cli.commands.bench.check import check, maps, properties
from cutheal.harness.cli.commands.bench.client_api import api
from cutheal.harness.cli.commands.bench.comparison import (
    compared,
    read_earlier,
)
from cutheal.harness.cli.commands.bench.convergence import convergence
from cutheal.harness.cli.commands.bench.cut_latency import cut, orders
from cutheal.harness.cli.commands.bench.databases import disk
from cutheal.harness.cli.commands.bench.drills import drills
from cutheal.harness.cli.commands.bench.failover import failover
from cutheal.harness.cli.commands.bench.large_registry import large
from cutheal.harness.cli.commands.bench.libraries import libraries
from cutheal.harness.cli.commands.bench.links import links
from cutheal.harness.cli.commands.bench.measuring import BenchRun
from cutheal.harness.cli.commands.bench.netns_overhead import hosts
from cutheal.harness.cli.commands.bench.parallel_suite import suite
from cutheal.harness.cli.commands.bench.plugin_overhead import plugin_overhead
from cutheal.harness.cli.commands.bench.ratio_charts import (
    draw,
)
from cutheal.harness.cli.commands.bench.results import conditions_of, document
from cutheal.harness.cli.commands.bench.speed import speed
from cutheal.harness.cli.commands.bench.sweep import sweep
from cutheal.harness.cli.commands.bench.tables import (
    show,
    show_compared,
)
from cutheal.harness.cli.commands.bench.verify_cost import verify
from cutheal.harness.cli.commands.bench.whole_tests import whole
from cutheal.harness.cli.commands.command_session import add_cluster_options, command_session
from cutheal.harness.cli.commands.output import ExitCode, print_diagnostic
from cutheal.harness.cluster.session import Session
from cutheal.harness.load.conditions import ConditionsDiffer, require_same_conditions
from cutheal.harness.load.figures import ChartsUnavailable, require_charts
from cutheal.harness.machine.cpus.stall_canary import Canary
from cutheal.harness.network.proxies.backends import choose

PAIRS = 30
ALL = "all"

BENCHES: Mapping[str, tuple[str, Callable[[BenchRun], None], int]] = {
    "api": ("a node's client API, against a bare waitress process", api, PAIRS),
    "boot": ("a cluster ready, against bare waitress processes", boot, PAIRS),
    "check": ("checking histories, against Porcupine on the same files", check, 10),
    "convergence": ("from a heal until all agree, against the protocol's own timers", convergence, PAIRS),
    "cut": ("a cut and a heal, verified, against the bare calls", cut, PAIRS),
    "disk": ("synced writes on a node's disk, against directories in memory and on this machine", disk, 10),
    "drills": ("all five drills, against the starts; the primary address, against Toxiproxy", drills, 5),
    "failover": ("ready-made systems formed and failed over, against normal speed", failover, 3),
    "hosts": ("latency and throughput in namespace mode, against the kernel", hosts, PAIRS),
    "large": ("operations with many instances, against few", large, 5),
    "libraries": ("CPU time of our HTTP clients and event loop, against libraries", libraries, PAIRS),
    "maps": ("checking maps with deletes and timeouts, against Porcupine", maps, 3),
    "orders": ("a cut through the control API, against the call in a test", orders, PAIRS),
    "links": ("the embedded proxy, against the real Toxiproxy", links, PAIRS),
    "plugin": (
        "pytest without cutheal tests, against -p no:cutheal; one cluster test, against a plain one",
        plugin_overhead,
        PAIRS,
    ),
    "properties": ("checking availability and transactions, against parsing the file", properties, 3),
    "speed": ("failover time under time dilation, against normal speed", speed, 3),
    "suite": ("a suite of tests with -n, against -n 0", suite, 3),
    "sweep": ("--cutheal-sweep as a whole and in its parts, against plain pytest", sweep, 5),
    "verify": ("a steady cluster's verify with many instances, against one with few", verify, 10),
    "whole": ("whole tests, boot to teardown, against the protocol's own timers", whole, PAIRS),
}
"""For each benchmark: its description, its function, and its default number of sample pairs."""


def add_command(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Register `cutheal bench NAME`."""
    parser = commands.add_parser(
        "bench",
        help="run benchmarks, each against a baseline measured in the same run",
        description="Run a benchmark. Without a name, list the benchmarks.",
    )
    parser.add_argument(
        "name",
        nargs="?",
        choices=[*sorted(BENCHES), ALL],
        metavar="NAME",
        help="the benchmark to run, or `all`",
    )
    parser.add_argument(
        "--pairs", type=_count, metavar="N", help=f"pairs of samples (default: up to {PAIRS})"
    )
    parser.add_argument("--nodes", type=_counts, metavar="N,N", help="cluster sizes, one case each")
    parser.add_argument(
        "--instances", type=_counts, metavar="N,N", help="verify and large: instance counts, one case each"
    )
    parser.add_argument("--workers", type=_counts, metavar="N,N", help="suite: values of -n, one case each")
    parser.add_argument("--tests", type=_count, metavar="N", help="suite, plugin and sweep: number of tests")
    parser.add_argument(
        "--operations", type=_counts, metavar="N,N", help="check, maps and properties: history lengths"
    )
    parser.add_argument(
        "--compare", type=Path, metavar="FILE", help="compare with the --json output of an earlier run"
    )
    parser.add_argument("--charts", type=Path, metavar="DIR", help="render PNG and SVG charts into DIR")
    add_cluster_options(parser)
    parser.set_defaults(run=_run, mistakes=(ChartsUnavailable, ConditionsDiffer))


def _run(arguments: argparse.Namespace) -> int:
    """Measure and report. A comparison or chart that would fail afterwards is refused before measuring."""
    if arguments.name is None:
        _list(as_json=arguments.json)
        return ExitCode.OK
    names = sorted(BENCHES) if arguments.name == ALL else [arguments.name]
    earlier = read_earlier(arguments.compare, names) if arguments.compare else None
    if arguments.charts:
        require_charts()
    arguments.links = choose(arguments.links).name  # All benchmarks use the one that the results name.
    with command_session(arguments) as session, Canary() as canary:
        conditions = conditions_of(session)
        if earlier:
            require_same_conditions(earlier["conditions"], conditions, f"{arguments.compare} and this run")
        cases, failures = _cases(names, arguments, session, canary)
    results = document(arguments.name, cases, conditions)
    if earlier:
        results["compared"] = compared(earlier, results)
    if arguments.json:
        print(json.dumps(results))
    elif earlier:
        show_compared(results["compared"], arguments.compare)
    if arguments.charts:
        for path in draw(results, arguments.charts):
            print(path, file=sys.stderr)
    if failures:
        raise failures[0]
    return ExitCode.OK


def _cases(
    names: Sequence[str], arguments: argparse.Namespace, session: Session, canary: Canary
) -> tuple[list[dict[str, Any]], list[Exception]]:
    """Run the benchmarks, print each table when it is ready, and return the cases and the failures.

    If there are several benchmarks, one that fails is skipped.
    """
    measured: list[dict[str, Any]] = []
    failures: list[Exception] = []
    for name in names:
        session.revive()
        _, bench, pairs = BENCHES[name]
        run = BenchRun(name, arguments.pairs or pairs, session, canary, sizes=arguments)
        try:
            bench(run)
        except Exception as failure:
            if len(names) == 1:
                raise
            print_diagnostic(
                f"bench {name} failed; continuing with the others: {str(failure).splitlines()[0]}"
            )
            failures.append(failure)
        else:
            measured += run.results
            if not arguments.json:
                show(name, run.results)
    return measured, failures


def _list(*, as_json: bool) -> None:
    if as_json:
        print(json.dumps({"benchmarks": {name: what for name, (what, _, _) in sorted(BENCHES.items())}}))
        return
    for name, (what, _, _) in sorted(BENCHES.items()):
        print(f"{name:12} {what}")
    print(f"{ALL:12} all of them, one after another")


def _count(text: str) -> int:
    """Parse a positive integer."""
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text}: at least 1")
    return int(text)


def _counts(text: str) -> tuple[int, ...]:
    """Parse a comma-separated list of positive integers."""
    return tuple(_count(part) for part in text.split(","))
