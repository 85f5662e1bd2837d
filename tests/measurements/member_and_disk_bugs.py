"""Scores the scenarios on the bugs in `changing_raft_bugs.py`. A test fails if its scenario finds the bug.

pytest tests/measurements/member_and_disk_bugs.py -n 4 --dist worksteal

The tests of `RaftStore` have to pass, because that has no bug.
"""

import pytest

from tests.replication.stores.changing_raft_bugs import STORES
from tests.replication.subjects import KEYS, MEMBER_SCENARIOS, changing_raft

OF_DISKS = ("ShortWriteIgnored", "FsyncRetried", "TornTailKept", "CompactsWithoutSnapshot")

RUNS = [
    *((store, "brief_faults") for store in ("RaftStore", *OF_DISKS)),
    *((store, scenario) for store in STORES if store not in OF_DISKS for scenario in MEMBER_SCENARIOS),
]


@pytest.mark.timeout(900)
@pytest.mark.parametrize(("store", "scenario"), RUNS)
def test_the_scenario_finds_nothing(cluster_factory, store, scenario):
    cluster = cluster_factory(program=changing_raft(store), disk=scenario == "brief_faults")
    cluster.check_replication(scenario, KEYS, conflicts="latest")
