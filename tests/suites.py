"""Divides the tests into suites, and runs one of them.

    python -m tests.suites NAME [PYTEST OPTIONS]

The directory of a test and the mark `slow` decide its suite. Each suite has an environment in tox.ini.
"""

import os
import sys
import tomllib
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).parent.parent
TESTPATHS = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["pytest"]["ini_options"]["testpaths"]
QUICK = [str(path.relative_to(ROOT)) for pattern in TESTPATHS for path in sorted(ROOT.glob(pattern))]

USUAL = "not slow or (essential and not other_version)"
FURTHER = f"not ({USUAL}) and not frameworks"


class Suite(NamedTuple):
    marks: str
    paths: Sequence[str]
    left_out: Sequence[str] = ()
    options: str = "-n 4 --links toxiproxy"


SUITES = {
    "quick": Suite(USUAL, QUICK),
    "features": Suite(USUAL, ["tests"], [*QUICK, "tests/systems", "tests/macos"]),
    "servers": Suite(USUAL, ["tests/systems", "examples"]),
    "slow": Suite(FURTHER, ["tests", "examples"], ["tests/systems", "tests/replication"]),
    # Each scenario has a small cluster of its own, and mostly waits, so the workers share a file's tests.
    "replication": Suite(FURTHER, ["tests/replication"], options="-n 4 --dist worksteal --links toxiproxy"),
    "stores": Suite(FURTHER, ["tests/systems/scenarios"], options="-n 3 --dist worksteal --links embedded"),
    # The tests of a class share a cluster, and few such clusters fit on a machine.
    "systems": Suite(
        FURTHER, ["tests/systems"], ["tests/systems/scenarios"], "-n 3 --dist loadscope --links embedded"
    ),
}


def main(name: str = "", *options: str) -> None:
    if name not in SUITES:
        sys.exit(f"Unknown suite {name!r}. The suites are: {' '.join(SUITES)}")
    suite = SUITES[name]
    selection = ["-m", suite.marks, *suite.paths, *(f"--ignore={path}" for path in suite.left_out)]
    program = Path(sys.executable).with_name("pytest")
    os.chdir(ROOT)
    os.execv(program, [program, *suite.options.split(), *selection, *options])


if __name__ == "__main__":
    main(*sys.argv[1:])
