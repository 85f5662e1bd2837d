"""Measures whether the loss of the Raft quorum slows down ephemeral registrations.

One of three nodes registers ephemeral instances of a service that it owns, as fast as it can. The rate is
measured in a healthy cluster, and then with all nodes isolated while other clients attempt persistent writes.
"""

import argparse
import itertools
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from cutheal.harness.cli.commands.bench.registry_load import RequestTimings, register_request, send_all
from cutheal.harness.cli.commands.command_session import add_cluster_options, command_session
from cutheal.harness.cli.commands.output import ExitCode, parse_arguments, print_result
from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.http.client import ApiError, Unreachable
from cutheal.harness.nodecore_program.client import Instance, NodeApi
from cutheal.harness.nodecore_program.ownership import owner_of
from cutheal.harness.resolver.clusters import resolve

GOAL = 0.9
CONNECTIONS = 4
PERSISTENT_CLIENTS = 4
WARM_UP_REAL_S = 0.5
INSTANCES = 30
WITHIN_S = 600.0


def main(argv: Sequence[str] | None = None) -> int:
    """Measure both rates. Return 0 if the rate without a quorum is at least 0.9 times the baseline."""
    parser = argparse.ArgumentParser(prog="python -m tests.measurements.ephemeral_rate", description=__doc__)
    parser.add_argument(
        "--seconds", type=float, default=5.0, metavar="S", help="wall-clock seconds per rate (%(default)g)"
    )
    add_cluster_options(parser)
    arguments = parse_arguments(parser, argv)
    with command_session(arguments) as session:
        cluster = session.cluster(resolve(nodes=3, cp=True), owner="ephemeral rate")
        before, without, refused = measure(cluster, arguments.seconds)
    rates = {"before_per_s": round(before), "without_quorum_per_s": round(without)}
    document = rates | {"ratio": round(without / before, 3), "persistent_refused": refused}
    print_result(arguments, document, ", ".join(f"{name} {value}" for name, value in document.items()))
    return ExitCode.OK if without >= GOAL * before else ExitCode.FAILED


def measure(cluster: Cluster, real_s: float) -> tuple[float, float, int]:
    """Return the rate before and without a quorum, and how many persistent writes were refused meanwhile."""
    cluster.wait_leader(within_s=WITHIN_S)
    node = cluster.nodes[0]
    service = always_owned_service(node, cluster)
    rate(node, service, min(WARM_UP_REAL_S, real_s))
    before = rate(node, service, real_s)
    with cluster.partition(*([member] for member in cluster.nodes)):
        cluster.wait_until(lambda: node.raft.leader, None, within_s=WITHIN_S)
        with persistent_writers(node) as refused:
            without = rate(node, service, real_s)
    return before, without, len(refused)


def always_owned_service(node: Node, cluster: Cluster) -> str:
    """Return the name of a service that the node owns regardless of which other members are healthy."""
    others = [member.address for member in cluster.nodes if member is not node]
    rings = [
        [node.address, *healthy]
        for count in range(len(others) + 1)
        for healthy in itertools.combinations(others, count)
    ]
    names = (f"Ephemeral{number}" for number in itertools.count())
    return next(name for name in names if {owner_of(name, ring) for ring in rings} == {node.address})


def rate(node: Node, service: str, real_s: float) -> float:
    """Register instances for `real_s` seconds, and return the number of registrations per second."""
    answered: RequestTimings = send_all(node.address, _requests(service, real_s), CONNECTIONS)
    return len(answered.latencies_real_s) / answered.took_real_s


def _requests(service: str, real_s: float) -> Iterator[bytes]:
    """Yield requests until the time is up. Yield at least one, because a loaded machine may start late."""
    end = time.monotonic() + real_s
    for request in itertools.cycle([register_request(service, number) for number in range(INSTANCES)]):
        yield request
        if time.monotonic() >= end:
            return


@contextmanager
def persistent_writers(node: Node) -> Iterator[list[str]]:
    """Attempt persistent writes during the block, and collect the error message of each one."""
    stopping = threading.Event()
    refused: list[str] = []

    def write(number: int) -> None:
        api = NodeApi(f"http://{node.address}")
        while not stopping.is_set():
            try:
                api.register("persistent", Instance("127.0.0.1", number + 1), ephemeral=False)
            except (ApiError, Unreachable) as error:
                refused.append(str(error))
        api.close()

    with ThreadPoolExecutor(PERSISTENT_CLIENTS) as clients:
        results = clients.map(write, range(PERSISTENT_CLIENTS))
        try:
            yield refused
        finally:
            stopping.set()
        list(results)  # This raises any client's exception.


if __name__ == "__main__":
    sys.exit(main())
