"""Checks that examples replay identically.

Run it with `python -m tests.measurements.deterministic_recipes 10 test_etcd.py ...`.

Runs a copy of each example repeatedly with one seed, and prints how many of the runs were identical.
"""

import re
import resource
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

RECIPES = Path(__file__).parents[2] / "examples"
FINGERPRINT_OR_SUMMARY = re.compile(
    r"^cutheal: (?:exact|deterministic) run (\w+) of|^(\d+ \w+.*) in [\d.]+s", re.MULTILINE
)
PYTEST_OPTIONS = ("-q", "-p", "no:cacheprovider", "--cutheal-deterministic=1")


def run(recipe: Path) -> str:
    """Run an example, and return the fingerprints of its tests and the pytest summary."""
    with tempfile.TemporaryDirectory() as directory:
        command = [sys.executable, "-m", "pytest", *PYTEST_OPTIONS, shutil.copy(recipe, directory)]
        output = subprocess.run(command, cwd=directory, stdout=subprocess.PIPE, text=True, check=False).stdout
    return " ".join(found[1] or found[2] for found in FINGERPRINT_OR_SUMMARY.finditer(output)) or output


def children_cpu_s() -> float:
    """Return the CPU time of all child processes that have exited."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def main(times: int, names: list[str]) -> None:
    """Print one line for each example."""
    for name in names:
        before = children_cpu_s()
        runs = Counter(run(RECIPES / name) for _ in range(times))
        each_s = (children_cpu_s() - before) / times
        [(most, same)] = runs.most_common(1)
        print(f"{name}: {same} of {times} identical, {each_s:.0f} s of CPU time each: {most}", flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2:])
