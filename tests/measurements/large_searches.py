"""Times whole runs of `cutheal explore` and `cutheal minimize`, at a usual size and at ten times that.

pytest tests/measurements/large_searches.py -qs
"""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.measurements.timing import show_ratio, time_s

PROGRAMS = Path(sys.executable).parent
SUBJECT = """
def test_s2_is_never_restarted(cluster):
    pid = cluster["s2"].pid
    with cluster.nemesis(faults={faults}, for_s={for_s}, dwell_s=2, seed=1):
        pass
    assert cluster["s2"].pid == pid
"""
TEST = "test_subject.py::test_s2_is_never_restarted"

pytestmark = pytest.mark.timeout(0)


def write_subject(directory, *, faults, for_s):
    directory.mkdir()
    (directory / "test_subject.py").write_text(SUBJECT.format(faults=faults, for_s=for_s))


def timed(directory, *words):
    """Return the wall-clock time of a command, and its result."""
    command, output = [PROGRAMS / "cutheal", *words, "--json"], directory / "result.json"
    with output.open("w") as file:
        elapsed_s = time_s(lambda: subprocess.run(command, cwd=directory, stdout=file, check=True))
    return elapsed_s, json.loads(output.read_text())


def test_explore(tmp_path):
    def cost_of_a_run_s(budget_s):
        directory = tmp_path / str(budget_s)
        write_subject(directory, faults=["partition", "pause"], for_s=10)
        elapsed_s, result = timed(directory, "explore", TEST, f"--budget={budget_s}s")
        return elapsed_s / result["schedules"]

    show_ratio(
        "one schedule in a search of 150 s", cost_of_a_run_s(150), "in one of 15 s", cost_of_a_run_s(15)
    )


def test_minimize(tmp_path):
    def time_to_minimize_s(for_s):
        directory = tmp_path / str(for_s)
        write_subject(directory, faults=["partition", "pause", "kill"], for_s=for_s)
        failing = [PROGRAMS / "pytest", TEST, "--cutheal-bundles=bundles"]
        subprocess.run(failing, cwd=directory, stdout=subprocess.DEVNULL, check=False)
        [bundle] = directory.glob("bundles/test_*")
        elapsed_s, result = timed(directory, "minimize", bundle)
        minimized = Path(result["file"]).read_text()
        assert result["reproduced"]
        assert [minimized.count(call) for call in (".kill(", ".pause(", ".partition(")] == [1, 0, 0]
        return elapsed_s

    show_ratio(
        "minimizing a schedule of 300 s", time_to_minimize_s(300), "one of 30 s", time_to_minimize_s(30)
    )
