"""`python -m tests.soak`: run many clusters in a row under random faults, and check for leaks.

This runs `soak_scenario.py` with `--trials`. All other options go to pytest. To repeat one cluster after a
first one that sets the baseline, use `--cluster-seed 7 -k "[trial1] or [trial417]"`.
"""

import argparse
import gc
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.fixtures.warm_pytest import DISABLED_PLUGINS
from tests.soak.census import take_census

SCENARIO = Path(__file__).with_name("soak_scenario.py")
QUIET = ("-q", "--assert=plain", "-p", "no:cacheprovider", *DISABLED_PLUGINS.split(), "-n", "0")
IGNORE_RESOURCE_WARNINGS = ("-W", "ignore::ResourceWarning")
"""An object that an interrupt leaves to the garbage collector is no leak. The census finds real leaks."""

BUSY_LOOP = """
import os, signal
signal.signal(signal.SIGINT, signal.SIG_IGN)  # The parent handles Ctrl-C, and prints the report.
parent = os.getppid()
while os.getppid() == parent:
    sum(range(100_000))
"""
"""A program that occupies one core until its parent exits."""


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.soak", description=__doc__)
    parser.add_argument(
        "--clusters", type=int, default=1000, metavar="N", help="number of clusters (default: %(default)s)"
    )
    parser.add_argument(
        "--busy", type=int, default=2, metavar="N", help="busy loops to run alongside (default: %(default)s)"
    )
    arguments, pytest_arguments = parser.parse_known_args(argv)
    with _private_temp_directory(), _busy_loops(arguments.busy):
        before = take_census()
        exit_code = pytest.main(
            [
                str(SCENARIO),
                "--trials",
                str(arguments.clusters),
                *QUIET,
                *IGNORE_RESOURCE_WARNINGS,
                *pytest_arguments,
            ]
        )
        gc.collect()
        left = take_census() - before
    print("left at the end:", ", ".join(f"{count} {what}" for what, count in left.items()) or "nothing")
    return int(exit_code) or int(bool(left))


@contextmanager
def _private_temp_directory() -> Iterator[None]:
    """Point `tempfile` at a private directory, so that other programs do not affect the census."""
    with tempfile.TemporaryDirectory(prefix="soak-") as directory:
        previous, tempfile.tempdir = tempfile.tempdir, directory
        try:
            yield
        finally:
            tempfile.tempdir = previous


@contextmanager
def _busy_loops(count: int) -> Iterator[None]:
    loops = [subprocess.Popen([sys.executable, "-c", BUSY_LOOP]) for _ in range(count)]
    try:
        yield
    finally:
        for loop in loops:
            loop.kill()
            loop.wait()


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))  # `timeout` sends it
    sys.exit(main())
