"""Compares the rate of persistent writes with that of another checkout, such as the previous release.

Both clusters have three nodes with synced data directories, and run for the whole benchmark. Short rounds
alternate between them, so that changes in the machine's load affect both alike.
"""

import argparse
import itertools
import json
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import psutil
from cryptography.fernet import Fernet

from cutheal.harness.http.client import ApiError
from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.nodecore_program.client import Instance, NodeApi
from tests.integration.cp.registers import SERVICE, create_service

THIS_CHECKOUT = Path(__file__).parents[2]
NODES = 3
INSTANCES = 30
TIMEOUT_S = 60.0


class Round(NamedTuple):
    writes_per_s: float
    cpu_ms_per_write: float
    """The CPU time of all three nodes."""


@dataclass(frozen=True, slots=True)
class RunningCluster:
    processes: list[psutil.Process]
    leader_url: str

    def measure(self, clients: int, duration_s: float) -> Round:
        cpu_before_s, started_at = self._cpu_s(), time.monotonic()
        with ThreadPoolExecutor(clients) as pool:
            writes = sum(pool.map(self._write_until, [started_at + duration_s] * clients))
        elapsed_s = time.monotonic() - started_at
        return Round(writes / elapsed_s, 1000 * (self._cpu_s() - cpu_before_s) / writes)

    def _write_until(self, deadline: float) -> int:
        with closing(NodeApi(self.leader_url, TIMEOUT_S)) as api:
            for writes in itertools.count(1):
                api.register(SERVICE, Instance("127.0.0.1", 1 + writes % INSTANCES), ephemeral=False)
                if time.monotonic() >= deadline:
                    break
        return writes

    def _cpu_s(self) -> float:
        return sum(times.user + times.system for times in map(psutil.Process.cpu_times, self.processes))


@contextmanager
def running_cluster(checkout: Path) -> Iterator[RunningCluster]:
    with ExitStack() as stack:
        ports = stack.enter_context(Reservations())
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        raft_addresses = {address: ports.reserve(1)[0] for address in ports.reserve(NODES)}
        shared_flags = [f"--member={','.join(raft_addresses)}", "--log-level=error"]
        shared_flags += ["--identity-header=X-Member", f"--identity-value={Fernet.generate_key().decode()}"]
        shared_flags += [f"--raft-dial={address}={target}" for address, target in raft_addresses.items()]
        processes = []
        for number, (address, raft_address) in enumerate(raft_addresses.items()):
            flags = [f"--client-port={_port(address)}", f"--raft-port={_port(raft_address)}"]
            flags.append(f"--data-dir={directory / str(number)}")
            # `python -m` imports from the working directory first, which selects the checkout.
            command = [sys.executable, "-m", "cutheal.nodecore", *shared_flags, *flags]
            process = stack.enter_context(subprocess.Popen(command, cwd=checkout, stdout=subprocess.PIPE))
            stack.callback(process.kill)
            assert process.stdout is not None
            json.loads(process.stdout.readline())  # A node prints one line of JSON when it is ready.
            processes.append(psutil.Process(process.pid))
        api = stack.enter_context(closing(NodeApi(f"http://{next(iter(raft_addresses))}", TIMEOUT_S)))
        wait_for("the first write", lambda: create_service(api), bool, TIMEOUT_S, tolerate=(ApiError,))
        yield RunningCluster(processes, f"http://{api.raft()['leader']}")


def _port(address: str) -> str:
    return address.rpartition(":")[2]


def main(arguments: Sequence[str]) -> None:
    """Print the medians of both checkouts, and the quartiles of the ratio over all pairs of rounds."""
    parser = argparse.ArgumentParser(prog="python -m tests.measurements.write_rate", description=__doc__)
    parser.add_argument("baseline", type=Path, help="the directory of the other checkout")
    parser.add_argument("--pairs", type=int, default=30, help="pairs of rounds (default: 30)")
    parser.add_argument("--seconds", type=float, default=1.0, help="duration of a round (default: 1)")
    parser.add_argument("--clients", type=int, default=8, help="concurrent clients (default: 8)")
    options = parser.parse_args(arguments)
    if not (options.baseline / "cutheal" / "nodecore").is_dir():
        parser.error(f"{options.baseline} is not a checkout of cutheal")

    old_rounds: list[Round] = []
    new_rounds: list[Round] = []
    with running_cluster(options.baseline) as old, running_cluster(THIS_CHECKOUT) as new:
        order = [(old, old_rounds), (new, new_rounds)]
        for _ in range(options.pairs):
            for cluster, rounds in order:
                rounds.append(cluster.measure(options.clients, options.seconds))
            order.reverse()
    for metric in Round._fields:
        old_values = [getattr(result, metric) for result in old_rounds]
        new_values = [getattr(result, metric) for result in new_rounds]
        ratios = [new_value / old_value for old_value, new_value in zip(old_values, new_values, strict=True)]
        low, median, high = statistics.quantiles(ratios)
        print(
            f"{metric}: baseline {statistics.median(old_values):.2f}, "
            f"this checkout {statistics.median(new_values):.2f}, "
            f"ratio {median:.2f} (quartiles {low:.2f} to {high:.2f})"
        )


if __name__ == "__main__":
    main(sys.argv[1:])
