"""Times the replication check on two small stores.

python -m tests.measurements.replication
python -m tests.measurements.replication OTHER_PYTHON

The second form runs only `SCENARIOS`, here and with another installation of cutheal, which needs Flask.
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

ON_ELECTIONS = (*SHORT_ROUNDS, "long_partition", "far_behind")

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
from cutheal import LONG_SCENARIOS, SCENARIOS
from tests.replication.subjects import KEYS, program_of

@pytest.mark.cluster(program=program_of("elections"), nodes=3)
@pytest.mark.parametrize("scenario", [*SCENARIOS, *LONG_SCENARIOS, "clock_skew"])
def test_scenario(cluster, scenario):
    cluster.check_replication(scenario, KEYS, conflicts="latest")
"""

CONFTEST = """
import time

def pytest_sessionfinish(session):
    with open("cpu_s", "a") as file:
        print(time.process_time(), file=file)
"""


def measure(directory, *arguments, python=sys.executable):
    """Return the wall-clock seconds of a run, and the CPU seconds of pytest's own processes."""
    cpu_path = Path(directory, "cpu_s")
    cpu_path.write_text("")
    command = [python, "-m", "pytest", "-q", *arguments]
    own_path = {"PYTHONPATH": str(ROOT)} if python == sys.executable else {}
    began = monotonic()
    subprocess.run(command, cwd=directory, env={**os.environ, **own_path}, check=True)
    return monotonic() - began, sum(map(float, cpu_path.read_text().split()))


def main(other_python=None):
    store, test, fix, scenarios, *_ = examples(DOCS / "first-test.md", "py")
    store = re.sub(r"TOMBSTONE_LIFETIME_S = .*\n", fix, store)
    files = {"store": store, "test_store": test, "test_scenarios": scenarios, "test_backlog": BACKLOG_TEST}
    runs = {
        "SCENARIOS with 4 workers": ["-n4", "test_scenarios.py"],
        **{f"backlog with {keys} keys": [f"test_backlog.py::test_backlog[{keys}]"] for keys in (300, 3000)},
        **{name: [f"test_elections.py::test_scenario[{name}]"] for name in ON_ELECTIONS},
    }
    with TemporaryDirectory() as directory:
        for name, text in (files | {"conftest": CONFTEST, "test_elections": ELECTIONS_TEST}).items():
            Path(directory, f"{name}.py").write_text(text)
        if other_python:
            # The plugins of a development environment would count against only one of the two.
            os.environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
            arguments = ["-pcutheal", "-pxdist", "-n4", "test_scenarios.py"]
            pythons = (sys.executable, other_python)
            times = {python: measure(directory, *arguments, python=python) for python in pythons}
        else:
            times = {name: measure(directory, *arguments) for name, arguments in runs.items()}
    for name, (elapsed_s, cpu_s) in times.items():
        print(f"{name}: {elapsed_s:.0f} s, and {cpu_s:.0f} s of CPU time in pytest")


if __name__ == "__main__":
    main(*sys.argv[1:])
