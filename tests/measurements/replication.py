"""Times the replication check on two small stores, against another checkout such as a release.

python -m tests.measurements.replication OLD_CHECKOUT
"""

import os
import re
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from time import monotonic

from tests.pages import DOCS, ROOT, examples
from tests.replication.subjects import SHORT_ROUNDS

BACKLOG_TEST = """
import pytest
from cutheal import http_route
from cutheal.harness.cluster.replication.preparation import ReplicationPlan, check_replication
from test_store import STORE

@pytest.mark.cluster(program=STORE, nodes=3)
@pytest.mark.parametrize("keys", [300, 3000])
def test_backlog(cluster, keys):
    plan = ReplicationPlan("backlog", http_route("/keys/{key}"), {}, durable=False, backlog_keys=keys)
    assert check_replication(cluster.parts, plan).acknowledged > 2 * keys
"""

ELECTIONS_TEST = """
import pytest
from cutheal import SCENARIOS
from tests.replication.subjects import KEYS, program_of

@pytest.mark.cluster(program=program_of("elections"), nodes=3)
@pytest.mark.parametrize("scenario", [*SCENARIOS, "clock_skew"])
def test_scenario(cluster, scenario):
    cluster.check_replication(scenario, KEYS, conflicts="latest")
"""

CONFTEST = """
import time

def pytest_sessionfinish(session):
    with open("cpu_s", "a") as file:
        print(time.process_time(), file=file)
"""


def measure(directory, checkout, *arguments):
    """Return the wall-clock seconds of a run, and the CPU seconds of pytest's own processes."""
    cpu_path = Path(directory, "cpu_s")
    cpu_path.write_text("")
    command = [sys.executable, "-m", "pytest", "-q", *arguments]
    began = monotonic()
    subprocess.run(command, cwd=directory, env={**os.environ, "PYTHONPATH": str(checkout)}, check=True)
    return monotonic() - began, sum(map(float, cpu_path.read_text().split()))


def main():
    old_checkout = Path(sys.argv[1]).resolve()
    store, test, fix, scenarios, *_ = examples(DOCS / "first-test.md", "py")
    store = re.sub(r"TOMBSTONE_LIFETIME_S = .*\n", fix, store)
    files = {"store": store, "test_store": test, "test_scenarios": scenarios, "test_backlog": BACKLOG_TEST}
    with TemporaryDirectory() as directory:
        for name, text in (files | {"conftest": CONFTEST, "test_elections": ELECTIONS_TEST}).items():
            Path(directory, f"{name}.py").write_text(text)
        Path(directory, "tests").symlink_to(ROOT / "tests")  # Both checkouts get the same stores.
        long_rounds = f"-knot ({' or '.join(SHORT_ROUNDS)})"
        new, old = (
            measure(directory, checkout, "-n4", long_rounds, "test_scenarios.py")
            for checkout in (ROOT, old_checkout)
        )
        large, usual = (
            measure(directory, ROOT, f"test_backlog.py::test_backlog[{keys}]") for keys in (3000, 300)
        )
        partition = measure(directory, old_checkout, "test_elections.py::test_scenario[partition]")
        short = {
            name: measure(directory, ROOT, f"test_elections.py::test_scenario[{name}]")
            for name in SHORT_ROUNDS
        }
    pairs = {
        "all scenarios with long rounds, with 4 workers / the other checkout": (new[0], old[0]),
        "the CPU time of the harness in those runs": (new[1], old[1]),
        "a backlog of 3,000 keys / of 300 keys": (large[0], usual[0]),
        **{f"{name} / partition in the other checkout": (short[name][0], partition[0]) for name in short},
    }
    for name, (measured_s, baseline_s) in pairs.items():
        print(f"{name}: {measured_s:.0f} s / {baseline_s:.0f} s = {measured_s / baseline_s:.2f}")


if __name__ == "__main__":
    main()
