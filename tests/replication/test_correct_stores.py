"""No scenario raises a false alarm on a correct store of any design."""

import pytest

from cutheal import SCENARIOS
from tests.replication.subjects import CONFLICTS, FACTORIES, KEYS, MEMBER_SCENARIOS, SHORT_ROUNDS, program_of

pytestmark = pytest.mark.takes_long

HARDEST = {
    "last_writer_wins": "flapping",
    "add_wins": "empty_node_in_partition",
    "remove_wins": "three_way_partition",
    "primary": "empty_node_meets_stale_node",
    "quorum": "crash_in_partition",
}

LONG_ROUNDS = [
    (design, scenario)
    for scenario in SCENARIOS
    for design in FACTORIES
    if scenario not in SHORT_ROUNDS + MEMBER_SCENARIOS
]

BEYOND_RAFT = ("elections", "empty_node_meets_stale_node")
"""An empty voter and an outdated one are a majority, which rightly knows nothing of the latest writes."""


def check(cluster_factory, design, scenario):
    cluster = cluster_factory(program=program_of(design), nodes=3)
    return cluster.check_replication(scenario, KEYS, conflicts=CONFLICTS[design], for_s=1)


@pytest.mark.parametrize(("design", "scenario"), HARDEST.items())
def test_a_correct_store_passes(cluster_factory, design, scenario):
    result = check(cluster_factory, design, scenario)
    assert (result.verdict, result.acknowledged > 0) == ("passed", True)


@pytest.mark.slow
@pytest.mark.parametrize(("design", "scenario"), [pair for pair in LONG_ROUNDS if pair != BEYOND_RAFT])
def test_a_correct_store_passes_in_every_scenario(cluster_factory, design, scenario):
    has_no_quorum = design in ("quorum", "elections") and scenario == "three_way_partition"
    result = check(cluster_factory, design, scenario)
    assert (result.verdict, result.acknowledged == 0) == ("passed", has_no_quorum)


@pytest.mark.slow
@pytest.mark.parametrize("design", FACTORIES)
@pytest.mark.parametrize("scenario", SHORT_ROUNDS)
def test_a_correct_store_passes_in_every_scenario_with_short_rounds(cluster_factory, design, scenario):
    cluster = cluster_factory(program=program_of(design, netns=scenario == "clock_skew"), nodes=3)
    has_no_successor = (design, scenario) == ("primary", "failover")
    nodes = ["s1"] if has_no_successor else []
    result = cluster.check_replication(scenario, KEYS, conflicts=CONFLICTS[design], nodes=nodes)
    assert result.verdict == ("not applicable" if has_no_successor else "passed")
