"""Compares the CPU time of a connection through each of cutheal's listeners with that of another checkout.

Each checkout serves from a pytest run of its own, on this Python. Short rounds alternate between them,
so that changes in the machine's load affect both alike. A connection sends one PING to Redis and closes. Only
the CPU time of cutheal's helper processes counts, and not that of the client or the server.
"""

import argparse
import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

THIS_CHECKOUT = Path(__file__).parents[2]

SERVING_TEST = """
import json, sys
import psutil
from cutheal import Command, ExternalProgram
from cutheal.systems import Redis

def test_serve(cluster_factory, link):
    plain = ExternalProgram(Command(["redis-server", "--bind", "{host}", "--port", "{port}"]))
    own = cluster_factory(program=plain, nodes=2, time_scale=1)
    proxied = cluster_factory(program=Redis(netns=False))
    forwarded = cluster_factory(program=Redis(1))
    linked = link(own["s1"].address)
    children = psutil.Process().children(recursive=True)
    embedded = [child.pid for child in children if child.name() == "embedded"]
    link_proxy = [child.pid for child in children if "link.proxy" in " ".join(child.cmdline())]
    forwarder = [pid for pid in forwarded.links.pids if psutil.Process(pid).name() == "port-forwarder"]
    paths = {
        "link": (linked.address, link_proxy),
        "embedded backend": (own["s2"].plan.links["s1"], embedded),
        "forwarded port": (forwarded.nodes[0].address, forwarder),
        "primary address, namespace mode": (str(forwarded.primary_address), forwarder),
        "primary address, proxy mode": (str(proxied.primary_address), proxied.links.pids),
        "node to system, proxy mode": (proxied["redis2"].plan.links["redis1"], proxied.links.pids + embedded),
    }
    print("\\nserving", json.dumps(paths), flush=True)
    sys.stdin.read()
"""


class Route(NamedTuple):
    address: str
    helpers: list[int]
    """The processes that a connection passes."""

    def cpu_us_per_connection(self, connections: int) -> float:
        host, _, port = self.address.rpartition(":")
        before_ns = self._cpu_ns()
        for _ in range(connections):
            with socket.create_connection((host, int(port))) as client:
                client.sendall(b"PING\r\n")
                assert client.recv(7) == b"+PONG\r\n"
        return (self._cpu_ns() - before_ns) / 1000 / connections

    def _cpu_ns(self) -> int:
        return sum(time.clock_gettime_ns(~pid << 3 | 2) for pid in self.helpers)  # clock_getcpuclockid()


@contextmanager
def serving(checkout: Path) -> Iterator[dict[str, Route]]:
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "test_serve.py").write_text(SERVING_TEST)
        argv = [sys.executable, "-m", "pytest", "-qs", "--cutheal-links=embedded"]
        env = os.environ | {"PYTHONPATH": str(checkout.resolve())}
        with subprocess.Popen(
            argv, cwd=directory, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as run:
            output = []
            for line in run.stdout:
                if line.startswith("serving "):
                    break
                output.append(line)
            else:
                raise SystemExit("".join(output))
            try:
                routes = json.loads(line.removeprefix("serving "))
                yield {name: Route(*route) for name, route in routes.items()}
            finally:
                run.communicate()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old_checkout", type=Path)
    parser.add_argument("--pairs", type=int, default=200)
    parser.add_argument("--connections", type=int, default=20, help="in each round")
    arguments = parser.parse_args()
    with ExitStack() as stack:
        old, new = (stack.enter_context(serving(path)) for path in (arguments.old_checkout, THIS_CHECKOUT))
        print(f"{'':40}{'old':>8}{'new':>8}  median ratio (quartiles)")
        for path in new:
            samples = [], []
            sides = list(zip(samples, (old[path], new[path]), strict=True))
            for _ in range(arguments.pairs):
                sides.reverse()
                for costs_us, route in sides:
                    costs_us.append(route.cpu_us_per_connection(arguments.connections))
            ratios = [after / before for before, after in zip(*samples, strict=True)]
            low, median, high = statistics.quantiles(ratios)
            medians = "".join(f"{statistics.median(costs_us):5.0f} us" for costs_us in samples)
            print(f"{path:40}{medians}  {median:.2f} ({low:.2f} to {high:.2f})", flush=True)


if __name__ == "__main__":
    main()
