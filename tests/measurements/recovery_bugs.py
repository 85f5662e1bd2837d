"""Scores the scenarios with crash points on bugs that they were not written for. A miss fails its test.

pytest tests/measurements/recovery_bugs.py -n 2 --dist worksteal -rP

Once a scenario has been changed with sight of these bugs, a score needs a new set.
"""

import pytest

from cutheal import NodeDied
from tests.replication.stores import recovery_bugs
from tests.replication.stores.elections import Elections
from tests.replication.subjects import KEYS, program


@pytest.mark.timeout(900)
@pytest.mark.parametrize("bug", recovery_bugs.BUGS)
def test_one_run_finds_the_bug(cluster_factory, bug):
    leader = "/leader" if issubclass(bug, Elections) else None
    store = program(recovery_bugs.make_app, {"BUG": bug.__name__}, leader=leader)
    scenario = "power_loss" if bug in recovery_bugs.NEED_POWER_LOSS else "crash_points"
    with pytest.raises((AssertionError, NodeDied)) as failure:
        cluster_factory(program=store, nodes=3, disk=True).check_replication(
            scenario, KEYS, conflicts="latest"
        )
    print(f"{bug.__name__} was found by {scenario}: {failure.value}")
