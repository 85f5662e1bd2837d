"""Counts how often the proxy backend hangs when clients close their connections during a cut or a heal.

Clients keep connecting, reading a stream and closing. Toxiproxy 2.12 can then wait forever for a client that
no longer reads. The exit status is 1 if a hang caused an error instead of a replacement of the backend.
"""

import argparse
import sys
import tempfile
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random

from cutheal.harness.faults.cut import Cut
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied
from tests.doubles.peer import Caller
from tests.doubles.world import LinkWorld

STREAMS, READ_REAL_S = 6, 0.1
"""A client closes after reading for at most this long."""


def main(argv: Sequence[str] | None = None) -> int:
    """Cut and heal repeatedly, print the number of hangs, and return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--times", type=int, default=1500, help="number of cuts (default: 1500)")
    parser.add_argument("--cut", type=Cut.parse, default=Cut.slice(10, 500), help="default: slice(10,500)")
    parser.add_argument("--seed", type=int, default=1, help="random seed (default: 1)")
    options = parser.parse_args(argv)
    random = Random(options.seed)
    errors = replaced = 0
    remaining = options.times
    while remaining:
        with tempfile.TemporaryDirectory() as directory, LinkWorld(Path(directory), nodes=2) as world:
            try:
                while remaining:
                    remaining -= 1
                    cut_and_heal(world, options.cut, random)
            except LinkServerDied as hang:
                errors += 1
                print(hang)
            replaced += world.hangs
    hung = replaced + errors
    print(f"{options.cut}: the proxy backend hung {hung} of {options.times} times; errors: {errors}")
    return 1 if errors else 0


def cut_and_heal(world: LinkWorld, cut: Cut, random: Random) -> None:
    with reading(world.address(), random):
        fault = world.links.cut([("s1", "s2"), ("s2", "s1")], cut)
        # A random duration lets clients close at any point of the cut.
        threading.Event().wait(random.uniform(0, READ_REAL_S))
        world.links.heal(fault)


@contextmanager
def reading(address: str, random: Random) -> Iterator[None]:
    """Run clients that read a stream, close at a random time, and connect again."""
    done = threading.Event()

    def read(reader_random: Random) -> None:
        while not done.is_set():
            with suppress(OSError), Caller(address) as client:
                client.read_stream(reader_random.uniform(0, READ_REAL_S))

    readers = [threading.Thread(target=read, args=[Random(random.random())]) for _ in range(STREAMS)]
    for reader in readers:
        reader.start()
    try:
        yield
    finally:
        done.set()
        for reader in readers:
            reader.join()


if __name__ == "__main__":
    sys.exit(main())
