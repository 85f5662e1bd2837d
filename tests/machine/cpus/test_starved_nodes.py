"""A failure says so if another process has kept a node from its CPU, although pytest itself ran freely."""

from pathlib import Path

import pytest

from tests.fixtures.conftest import inner, link_server  # noqa: F401 - fixtures

STARVED = """
import subprocess
from cutheal import Command, ExternalProgram, LogLine

SPIN = "while :; do :; done"
PROGRAM = ExternalProgram(Command(["sh", "-c", f"echo ready; {SPIN}"]), ready=LogLine("ready"))

@pytest.mark.cluster(nodes=1, program=PROGRAM, time_scale=1)
def test_it(cluster):
    pid = cluster["s1"].pid
    rivals = [subprocess.Popen(["sh", "-c", SPIN]) for _ in range(4)]
    try:
        for process in (pid, *(rival.pid for rival in rivals)):
            os.sched_setaffinity(process, [min(os.sched_getaffinity(0))])
        cluster.run_for(2)
    finally:
        for rival in rivals:
            rival.kill()
            rival.wait()
    cluster["s1"].kill()
    assert False
"""


@pytest.mark.skipif(not Path("/proc/self/schedstat").exists(), reason="this kernel does not count waits")
def test_a_failure_names_a_starved_node_even_after_its_death(inner):  # noqa: F811
    result = inner(test=STARVED)
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["*- the machine was busy -*", "s1 waited * ms for a CPU *"])
