"""The scenarios `crash_points` and `power_loss` restart a store from the instants of a recorded run."""

import os
import signal
from dataclasses import dataclass

import pytest

from cutheal import (
    SCENARIOS,
    Clients,
    DistributedSystem,
    HttpClient,
    NodeDied,
    Refused,
    ReplicatedStore,
    Unsupported,
    read_history,
)
from cutheal.harness.checkers.model_registry import check_history
from cutheal.harness.cluster.crash_points.run_log import CrashPointRuns
from cutheal.harness.cluster.replication.clients import load
from cutheal.harness.cluster.replication.rounds import crash_points
from tests.replication.stores import durable, quirks
from tests.replication.subjects import CONFLICTS, FACTORIES, KEYS, on_store, program, program_of

pytestmark = [pytest.mark.takes_long, pytest.mark.needs_linux, pytest.mark.timeout(900)]

BRIEFLY = {"for_s": 0.5, "within_s": 5}
DURABLE = [durable.DurableElections, durable.DurablePrimary, durable.DurableQuorum]


@pytest.fixture
def small_run(monkeypatch):
    """A small load."""
    monkeypatch.setattr(load, "BACKLOG_CHANGES", 60)
    monkeypatch.setattr(crash_points, "BURST_CHANGES", 9)
    monkeypatch.setattr(crash_points, "LOAD_KEYS_PER_CLIENT", 3)
    monkeypatch.setattr(load, "ENOUGH_FRACTION", 0)


def cluster_of(cluster_factory, quirk):
    return cluster_factory(program=program(quirks.make_app, {"QUIRK": quirk.__name__}), nodes=3, disk=True)


def durable_cluster(cluster_factory, store):
    options = {"leader": "/leader"} if store is durable.DurableElections else {}
    subject = program(durable.make_app, {"STORE": store.__name__}, **options)
    return cluster_factory(program=subject, nodes=3, disk=True)


def findings_of(cluster):
    findings = check_history("eventual", read_history(cluster.histories[-1])).findings
    return {finding.kind for finding in findings}


@on_store()
@pytest.mark.parametrize("scenario", ["crash_points", "power_loss"])
def test_a_cluster_without_disks_is_refused_before_any_write(cluster, scenario):
    assert scenario not in SCENARIOS
    with pytest.raises(Unsupported, match=r"\A.*disk=True\Z"):
        cluster.check_replication(scenario, KEYS)
    assert cluster["s1"].api.get("/keys").json() == {}
    assert cluster.check_replication(scenario, KEYS, durable=False).verdict == "not applicable"


@pytest.mark.slow
@pytest.mark.usefixtures("small_run")
def test_a_store_that_never_syncs_survives_crashes_and_fails_a_power_loss(cluster_factory):
    cluster = cluster_of(cluster_factory, quirks.LastWriterWins)
    assert cluster.check_replication("crash_points", KEYS, **BRIEFLY).verdict == "passed"
    assert len(cluster.histories) == 1
    assert check_history("eventual", read_history(cluster.histories[-1])).verdict == "yes"
    with pytest.raises(AssertionError, match=r"\A.*after a power loss"):
        cluster.check_replication("power_loss", KEYS, **BRIEFLY)
    assert "lost" in findings_of(cluster)
    # The first point is the end of the recording, so its history has every write.
    recorded, at_point = (read_history(path).operations for path in cluster.histories[-2:])
    assert [write.value for write in at_point[: len(recorded)]] == [write.value for write in recorded]


@pytest.mark.slow
@pytest.mark.usefixtures("small_run")
def test_a_store_that_syncs_survives_a_power_loss(cluster_factory):
    cluster = durable_cluster(cluster_factory, durable.DurableQuorum)
    assert (
        cluster.check_replication("power_loss", KEYS, budget_real_s=10, conflicts="latest").verdict
        == "passed"
    )


@pytest.mark.slow
@pytest.mark.usefixtures("small_run")
def test_a_torn_tail_that_was_not_cut_off_shows_at_the_second_restart(cluster_factory):
    cluster = durable_cluster(cluster_factory, durable.KeepsTornTail)
    with pytest.raises(NodeDied, match="damaged at byte"):
        cluster.check_replication("power_loss", KEYS, conflicts="latest", **BRIEFLY)


@pytest.mark.slow
@pytest.mark.usefixtures("small_run")
def test_a_node_has_to_start_from_every_point(cluster_factory):
    cluster = cluster_of(cluster_factory, quirks.RewritesItsStateInPlace)
    with pytest.raises(NodeDied, match="ValueError"):
        cluster.check_replication("crash_points", KEYS, **BRIEFLY)


@pytest.mark.slow
@pytest.mark.usefixtures("small_run")
def test_further_exits_at_a_failed_point_are_no_second_failure(cluster_factory):
    for _ in range(5):  # On a busy machine, an ordinary kill in the recording can already meet the bug.
        cluster = cluster_of(cluster_factory, quirks.RewritesItsStateInPlace)
        with pytest.raises(NodeDied, match="ValueError"):
            cluster.check_replication("crash_points", KEYS, **BRIEFLY)
        if cluster.parts.features[CrashPointRuns].runs[0].current:
            break
    survivor = next(node for node in cluster.nodes if node.is_running)
    os.kill(survivor.process.pid, signal.SIGTERM)
    cluster.wait_until(lambda: survivor.is_running, False, within_s=600)
    cluster.parts.waits.final_check()
    assert survivor.condition == "crashed"


@pytest.mark.usefixtures("small_run")
def test_a_change_that_was_acknowledged_before_a_point_must_not_be_lost(cluster_factory):
    cluster = cluster_of(cluster_factory, quirks.AcknowledgesBeforeItStores)
    with pytest.raises(AssertionError, match=r"\A.*after a crash.*`journal`"):
        cluster.check_replication("crash_points", KEYS, **BRIEFLY)
    assert findings_of(cluster) & {"lost", "resurrected"}


@pytest.mark.slow
@pytest.mark.usefixtures("small_run")
@pytest.mark.cutheal_accept("outside-state")
def test_a_store_with_its_data_elsewhere_is_not_tested(cluster_factory):
    cluster = cluster_of(cluster_factory, quirks.LogsHereAndKeepsItsJournalElsewhere)
    result = cluster.check_replication("crash_points", KEYS, **BRIEFLY)
    assert result.verdict == "not tested"
    assert any("first sent after the point" in note for note in result.notes)


@pytest.mark.usefixtures("small_run")
@pytest.mark.cutheal_accept("outside-state")
def test_data_elsewhere_is_noticed_even_if_only_the_last_point_is_tried(cluster_factory):
    cluster = cluster_of(cluster_factory, quirks.KeepsItsJournalElsewhere)
    result = cluster.check_replication("crash_points", KEYS, budget_real_s=0, **BRIEFLY)
    assert result.verdict == "not tested"
    assert any("an earlier point" in note for note in result.notes)


@pytest.mark.usefixtures("small_run")
@pytest.mark.cutheal_accept("outside-state")
def test_a_failure_that_a_shared_mapping_may_have_caused_is_not_tested(cluster_factory):
    cluster = cluster_of(cluster_factory, quirks.CountsInAMapping)
    result = cluster.check_replication("crash_points", KEYS, budget_real_s=0, **BRIEFLY)
    assert result.verdict == "not tested"
    assert any("`count` of s" in note for note in result.notes)


@pytest.mark.usefixtures("small_run")
def test_a_mapped_file_of_metrics_excuses_no_failure(cluster_factory):
    cluster = cluster_of(cluster_factory, quirks.MapsMetricsAndRewritesItsState)
    with pytest.raises(NodeDied, match="ValueError"):
        cluster.check_replication("crash_points", KEYS, **BRIEFLY)


@pytest.mark.usefixtures("small_run")
@pytest.mark.cutheal_accept("missed-round")
def test_a_refused_load_is_a_gap_and_untried_points_are_a_fact(cluster_factory, monkeypatch):
    def write(api, key, value):
        if key.startswith("many-changes") and any(fault.ended is None for fault in cluster.faults):
            raise Refused("too busy")
        KEYS["eventual"]["write"](api, key, value)

    monkeypatch.setattr(load, "ENOUGH_FRACTION", 0.9)
    cluster = cluster_of(cluster_factory, quirks.LastWriterWins)
    result = cluster.check_replication("crash_points", KEYS, write=write, budget_real_s=0, **BRIEFLY)
    assert result.verdict == "not tested"
    assert any("snapshot" in note and "too busy" in note for note in result.notes)
    assert any("budget_real_s= has left out" in note for note in result.notes)


@dataclass(frozen=True)
class AlwaysNeedsAnOperator(DistributedSystem):
    name = "operated"

    def programs(self, prefix):
        store = program(quirks.make_app, {"QUIRK": "LastWriterWins"}, netns=True)
        return {f"{prefix}s{number}": store for number in (1, 2, 3)}

    def url(self, addresses):
        return f"http://{addresses[0]}"

    def write(self, leader, others, key):
        pass

    def clients(self):
        replicated = ReplicatedStore(
            functions=KEYS["eventual"],
            ruled_out={"failover": "it has no leader"},
            crash_problem=lambda _nodes: "it needs an operator",
        )
        return Clients(connect=lambda node: HttpClient(node.address), store={}, replicated=replicated)


@pytest.mark.usefixtures("small_run")
@pytest.mark.cutheal_accept("unstarted-fault")
def test_a_store_whose_points_are_all_skipped_is_not_tested(cluster_factory):
    cluster = cluster_factory(program=AlwaysNeedsAnOperator(), disk=True)
    result = cluster.check_replication("crash_points", budget_real_s=0, **BRIEFLY)
    assert result.verdict == "not tested"
    assert any("skipped 1, because it needs an operator" in note for note in result.notes)


@pytest.mark.slow
@pytest.mark.parametrize("design", FACTORIES)
def test_a_correct_store_passes_in_every_scenario_with_crashes(cluster_factory, design):
    cluster = cluster_factory(program=program_of(design), nodes=3, disk=True)
    assert cluster.check_replication("crash_points", KEYS, conflicts=CONFLICTS[design]).verdict == "passed"


@pytest.mark.slow
@pytest.mark.parametrize("store", DURABLE)
@pytest.mark.parametrize("scenario", ["crash_points", "power_loss"])
def test_a_store_that_syncs_passes_in_every_scenario_with_crashes(cluster_factory, store, scenario):
    cluster = durable_cluster(cluster_factory, store)
    assert cluster.check_replication(scenario, KEYS, conflicts="latest").verdict == "passed"


@pytest.mark.slow
@pytest.mark.cluster(cp=True, disk=True)
@pytest.mark.parametrize("scenario", ["crash_points", "power_loss"])
def test_nodecore_with_raft_passes_in_every_scenario_with_crashes(cluster, scenario):
    assert cluster.check_replication(scenario).verdict == "passed"
