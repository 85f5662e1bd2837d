"""`explore` accelerates what it can, and says at which speed it ran and why."""

import json

import pytest

from cutheal.harness import cli
from tests.fixtures.conftest import InnerRun

TEST = """
from cutheal import Command, ExternalProgram, LogLine
from cutheal.harness.cluster.reuse import search_reuse

search_reuse.SLOW_START_REAL_S = 0  # Every start counts as slow.
IDLE = Command(["sh", "-c", {script!r}], netns=True)

@pytest.mark.cluster(program=ExternalProgram(IDLE, ready=LogLine("up"), timeout_s={timeout_s}), nodes=1)
def test_it(cluster):
    with cluster.nemesis(for_s=0.2, dwell_s=0.1, faults=["pause"]):
        pass
"""
STARTS = "echo up && exec sleep 600"
STARTS_ONLY_AT_NORMAL_SPEED = f"grep -q 'TracerPid:.0' /proc/self/status && {STARTS}"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("script", "timeout_s", "speed", "reason"),
    [
        (STARTS, 30, 5, "speed="),
        (STARTS, 1.5, 3, "timeout_s=1.5"),
        (STARTS, 0.5, 1, "timeout_s=0.5"),
        (STARTS_ONLY_AT_NORMAL_SPEED, 30, 1, "speed 5"),
    ],
    ids=["slow to start", "short timeout", "too short a timeout", "does not start when accelerated"],
)
def test_the_result_has_the_speed_and_its_reason(inner: InnerRun, capsys, script, timeout_s, speed, reason):
    inner.prepare(test=TEST.format(script=script, timeout_s=timeout_s))
    for budget in ("3s", "60s"):  # On a busy machine, a failed start may use up the smaller budget.
        cli.main(["explore", "test_inner.py", f"--budget={budget}", "-n1", "--json"])
        if speeds := json.loads(capsys.readouterr().out)["speeds"]:
            break
    [entry] = speeds
    assert entry["speed"] == speed
    assert reason in entry["reason"]
