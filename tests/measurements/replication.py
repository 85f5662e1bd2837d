"""Times the replication check on the tutorial's store: `python -m tests.measurements.replication`."""

import re
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from time import monotonic

from cutheal import SCENARIOS
from tests.pages import DOCS, examples

BACKLOG_TEST = """
import pytest
from cutheal import http_route
from cutheal.harness.cluster.replication.preparation import ReplicationPlan, check_replication
from test_store import STORE

@pytest.mark.cluster(program=STORE, nodes=3)
@pytest.mark.parametrize("keys", [300, 3000])
def test_backlog(cluster, keys):
    plan = ReplicationPlan("backlog", http_route("/keys/{key}"), {}, durable=False, backlog_keys=keys)
    assert check_replication(cluster, plan).acknowledged > 2 * keys
"""


def pytest_s(directory, *arguments):
    began = monotonic()
    subprocess.run([sys.executable, "-m", "pytest", "-q", *arguments], cwd=directory, check=True)
    return monotonic() - began


def main():
    store, test, fix, scenarios, _adapter = examples(DOCS / "first-test.md", "py")
    store = re.sub(r"TOMBSTONE_LIFETIME_S = .*\n", fix, store)
    files = {"store": store, "test_store": test, "test_scenarios": scenarios, "test_backlog": BACKLOG_TEST}
    with TemporaryDirectory() as directory:
        for name, text in files.items():
            Path(directory, f"{name}.py").write_text(text)
        pairs = {
            "all scenarios / as many runs of the partition test, with 4 workers": (
                pytest_s(directory, "-n4", "test_scenarios.py"),
                pytest_s(directory, "-n4", f"--cutheal-trials={len(SCENARIOS)}", "test_store.py"),
            ),
            "a backlog of 3,000 keys / of 300 keys": tuple(
                pytest_s(directory, f"test_backlog.py::test_backlog[{keys}]") for keys in (3000, 300)
            ),
        }
    for name, (measured_s, baseline_s) in pairs.items():
        print(f"{name}: {measured_s:.0f} s / {baseline_s:.0f} s = {measured_s / baseline_s:.1f}")


if __name__ == "__main__":
    main()
