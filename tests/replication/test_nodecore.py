"""What each profile of nodecore promises, as the replication check sees it."""

import pytest

from cutheal import SCENARIOS, read_history
from cutheal.harness.checkers.model_registry import check_history

TWO_OWNERS = ["partition", "moving_partition", "three_way_partition", "backlog", "unusual_data"]
"""In these scenarios, two nodes certainly change one service without seeing each other."""

LEAKY_CUTS = ["one_way", "lost_replies"]
"""Lists still cross these cuts, so about one check in ten has nothing lost to find."""

UNHURRIED = {"time_scale": 0.2}
"""A stall of the machine then makes no node seem dead, which would give a service two owners."""


def assert_a_list_replaces_another(cluster, scenario, attempts=1):
    with pytest.raises(AssertionError):  # noqa: PT012
        for _ in range(attempts):
            cluster.check_replication(scenario, for_s=20, within_s=60)
    findings = check_history("eventual", read_history(cluster.histories[-1])).findings
    assert findings
    assert {finding.kind for finding in findings} <= {"lost", "resurrected"}


@pytest.mark.cluster(profile="documented")
def test_documented_needs_no_store_and_loses_changes_in_a_partition(cluster):
    assert_a_list_replaces_another(cluster, "partition")


@pytest.mark.slow
@pytest.mark.cluster(profile="documented", **UNHURRIED)
@pytest.mark.parametrize("scenario", TWO_OWNERS)
def test_documented_loses_changes_in_every_scenario_with_two_owners(cluster, scenario):
    assert_a_list_replaces_another(cluster, scenario)


@pytest.mark.slow
@pytest.mark.cluster(profile="documented", **UNHURRIED)
@pytest.mark.parametrize("scenario", LEAKY_CUTS)
def test_documented_loses_changes_sooner_or_later_in_every_scenario_with_a_leaky_cut(cluster, scenario):
    assert_a_list_replaces_another(cluster, scenario, attempts=5)


@pytest.mark.slow
@pytest.mark.cluster(profile="documented", **UNHURRIED)
@pytest.mark.parametrize("scenario", ["no_fault", "everything_deleted"])
def test_documented_passes_in_every_scenario_with_writes_on_one_side(cluster, scenario):
    assert cluster.check_replication(scenario, for_s=20).acknowledged > 0


@pytest.mark.slow
@pytest.mark.cluster(profile="corrected")
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_corrected_lets_the_latest_change_win_in_every_scenario(cluster, scenario):
    assert cluster.check_replication(scenario, conflicts="latest").acknowledged > 0


@pytest.mark.slow
@pytest.mark.cluster(cp=True, **UNHURRIED)
@pytest.mark.parametrize("scenario", [name for name in SCENARIOS if not name.startswith("empty_node")])
def test_raft_lets_the_latest_change_win_in_every_scenario_without_a_wipe(cluster, scenario):
    result = cluster.check_replication(scenario, conflicts="latest")
    assert result.verdict == "passed"
    assert [note for note in result.notes if "data=" in note] == []
