"""Measures what crash points cost, on SQLite, etcd and PostgreSQL.

For a short run and one with ten times the writes, it shows the time and the space of the recording, the time
to restore the files of a point, and the time that the rest of the restart takes. It also shows the rate of
writes without and with a recording. `cutheal bench disk` has the disk's speed without one, in more detail.
"""

import argparse
import sys
from collections.abc import Callable, Sequence
from contextlib import closing
from statistics import median
from typing import NamedTuple

from cutheal import Cluster, Node, NotInstalled
from cutheal.execution.clock import monotonic
from cutheal.harness.cli.commands.command_session import add_cluster_options, command_session
from cutheal.harness.cli.commands.output import ExitCode, parse_arguments, print_result
from cutheal.harness.machine.disks.recording.file_trees import stored_bytes
from cutheal.harness.plan.cluster_plan import ClusterPlan
from cutheal.harness.resolver.clusters import resolve
from cutheal.systems import Etcd, Postgres
from tests.cluster.crash_points.shop import SQLITE_SHOP

FACTOR = 10
WITHIN_S = 120


class Subject(NamedTuple):
    spec: Callable[[], ClusterPlan]
    write: Callable[[Node, int], object]
    """Makes this many writes, each of which is synced."""


def write_rows(node: Node, count: int) -> None:
    loop = f"FOR i IN 1..{count} LOOP INSERT INTO orders VALUES (i); COMMIT; END LOOP"
    node.api.query("CREATE TABLE IF NOT EXISTS orders (id int)")
    node.api.query(f"DO $$ BEGIN {loop}; END $$")


SUBJECTS = {
    "SQLite": Subject(
        lambda: resolve(nodes=1, program=SQLITE_SHOP, disk=True, time_scale=1),
        lambda node, count: [node.api.post(f"/{number}") for number in range(count)],
    ),
    "etcd": Subject(
        lambda: resolve(nodes={"": Etcd()}, disk=True),
        lambda node, count: [node.api.write_key(f"key{number}", number) for number in range(count)],
    ),
    "PostgreSQL": Subject(lambda: resolve(nodes={"": Postgres()}, disk=True), write_rows),
}


class Costs(NamedTuple):
    steps: int
    plain_writes_per_s: float
    recorded_writes_per_s: float
    finish_s: float
    recording_mib: float
    restore_s: float
    restart_s: float


def main(argv: Sequence[str] | None = None) -> int:
    """Return 0 if no restore takes longer than its restart, and no cost grows faster than the steps."""
    parser = argparse.ArgumentParser(prog="python -m tests.measurements.crash_points", description=__doc__)
    parser.add_argument("subjects", nargs="*", metavar="SUBJECT", help=f"of {', '.join(SUBJECTS)} (all)")
    parser.add_argument("--writes", type=int, default=100, help="writes of the short run (%(default)s)")
    parser.add_argument("--budget", type=float, default=8.0, metavar="S", help="of each loop (%(default)g)")
    parser.add_argument("--power-loss", action="store_true")
    add_cluster_options(parser)
    arguments = parse_arguments(parser, argv)
    results: dict[str, list[Costs]] = {}
    with command_session(arguments) as session:
        for name in arguments.subjects or SUBJECTS:
            try:
                spec = SUBJECTS[name].spec()
            except NotInstalled as missing:
                print(missing, file=sys.stderr)
                continue
            for count in (arguments.writes, FACTOR * arguments.writes):
                with closing(session.cluster(spec, owner=name)) as cluster:
                    results.setdefault(name, []).append(measure(cluster, SUBJECTS[name], count, arguments))
    document = {name: [costs._asdict() for costs in runs] for name, runs in results.items()}
    lines = [
        f"{name}: " + ", ".join(f"{field} {round(value, 3)}" for field, value in costs.items())
        for name, runs in document.items()
        for costs in runs
    ]
    for name, (short, long) in results.items():
        factors = ", ".join(f"{cost} x{growth:.1f}" for cost, growth in growths(short, long).items())
        lines.append(f"{name}: {factors}; the goals are {'met' if meets_goals(short, long) else 'missed'}")
    print_result(arguments, document, "\n".join(lines))
    return ExitCode.OK if all(meets_goals(*runs) for runs in results.values()) else ExitCode.FAILED


def growths(short: Costs, long: Costs) -> dict[str, float]:
    """Return how many times each cost of the long run is that of the short one."""
    costs = ("finish_s", "recording_mib", "restore_s")
    return {cost: getattr(long, cost) / getattr(short, cost) for cost in costs}


def meets_goals(short: Costs, long: Costs) -> bool:
    is_linear = max(growths(short, long).values()) <= FACTOR
    return is_linear and all(costs.restore_s <= costs.restart_s for costs in (short, long))


def measure(cluster: Cluster, subject: Subject, count: int, arguments: argparse.Namespace) -> Costs:
    """Record some writes, and return the costs. Those of a point are the medians of the loop."""

    def writes_per_s() -> float:
        began = monotonic()
        subject.write(cluster.nodes[0], count)
        return count / (monotonic() - began)

    plain = writes_per_s()
    with cluster.crash_points(power_loss=arguments.power_loss, budget_real_s=arguments.budget) as points:
        recorded = writes_per_s()
        ended = monotonic()
    finish_s = monotonic() - ended
    size = sum(map(stored_bytes, cluster.parts.deployment.directory.glob("*.recording-*")))
    restores, restarts = [], []
    began = monotonic()
    for _ in points:
        cluster.wait_ready(within_s=WITHIN_S)
        restores.append(cluster.faults[-1].active_since - points.run.restored_at)
        restarts.append(monotonic() - began - restores[-1])
        began = monotonic()
    return Costs(
        points.run.steps, plain, recorded, finish_s, size / 2**20, median(restores), median(restarts)
    )


if __name__ == "__main__":
    sys.exit(main())
