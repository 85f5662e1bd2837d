"""What a replication check fails for, and what a pass admits that it has not staged."""

import re
import time

import pytest

from cutheal import Refused, read_history
from cutheal.harness.checkers.model_registry import check_history
from cutheal.harness.cluster.replication.agreement import Agreement
from tests.replication.stores import quirks
from tests.replication.subjects import KEYS, on_store, program

pytestmark = pytest.mark.takes_long

BRIEFLY = {"for_s": 0.3, "within_s": 3}
WRITE, DELETE = KEYS["eventual"]["write"], KEYS["eventual"]["delete"]


def conclusion_of(cluster):
    return check_history("eventual", read_history(cluster.histories[-1]))


@on_store(quirks.OnlyReadsReplicate)
def test_contents_that_only_a_read_repairs_have_not_converged(cluster):
    with pytest.raises(AssertionError, match=r"first-write-1-2: .*no such key"):
        cluster.check_replication("no_fault", KEYS, for_s=0.3, within_s=0.5)


def contents_with_one_prefix(api):
    return {f"key: {key}": value for key, value in api.get("/keys").json().items()}


@on_store(quirks.OnlyReadsReplicate, data=contents_with_one_prefix)
def test_a_key_that_differs_from_the_start_hides_no_other_key(cluster):
    WRITE(cluster["s1"].api, "mine", "only here")
    with pytest.raises(AssertionError, match=r"first-write-1-2: .*no such key"):
        cluster.check_replication("no_fault", KEYS, for_s=0.3, within_s=0.5)


@on_store(quirks.ForgetsDeletesInARestart, data=None)
def test_deletes_have_to_survive_a_restart(cluster):
    with pytest.raises(AssertionError, match=r"\A.*restarted") as failure:
        cluster.check_replication("no_fault", KEYS, **BRIEFLY)
    assert {finding.kind for finding in conclusion_of(cluster).findings} == {"resurrected"}
    failing = {re.sub(r"-1-\d+", "", finding.key) for finding in conclusion_of(cluster).findings}
    assert [story for story in failing if story not in str(failure.value)] == []


@on_store(quirks.ReadOnlyAfterARestart)
def test_restarted_nodes_have_to_take_writes(cluster):
    with pytest.raises(AssertionError, match=r"restarted\n.*503"):
        cluster.check_replication("no_fault", KEYS, **BRIEFLY)


@pytest.mark.parametrize(
    ("kind", "story"),
    [
        pytest.param("lost", "create", marks=on_store(quirks.DropsWritesWhenAlone)),
        pytest.param("resurrected", "delete", marks=on_store(quirks.DropsDeletesWhenAlone)),
    ],
)
def test_a_node_that_takes_changes_only_late_in_a_fault_has_to_keep_them(cluster, kind, story):
    with pytest.raises(AssertionError, match="s3"):
        cluster.check_replication("partition", KEYS, for_s=1, within_s=3)
    findings = conclusion_of(cluster).findings
    assert (kind, story) in {(finding.kind, re.sub(r"-1-\d+", "", finding.key)) for finding in findings}


@on_store(quirks.GoesOnAlone)
def test_a_fault_outlasts_the_changes_that_a_node_takes_late(cluster):
    write_times = []

    def write(api, key, value):
        WRITE(api, key, value)
        write_times.append(time.monotonic())

    cluster.check_replication("partition", KEYS, write=write, for_s=1.5)
    healed_at = cluster.faults[0].ended
    assert healed_at - max(at for at in write_times if at < healed_at) >= 0.5


@on_store(quirks.GoesOnAlone)
def test_a_node_that_takes_changes_late_gets_no_conflict_that_the_application_avoids(cluster):
    result = cluster.check_replication("partition", KEYS, conflicts="avoid", for_s=1)
    assert result.acknowledged < result.sent
    keys = {operation.key for operation in read_history(cluster.histories[-1]).operations}
    assert [key for key in keys if key.startswith("both-")] == []


@on_store()
def test_the_nodes_have_to_keep_agreeing(cluster, monkeypatch):
    hold = Agreement.hold

    def lose_a_key_and_hold(agreement):
        DELETE(cluster["s1"].api, "first-write-1-1")
        cluster.wait_converged(within_s=30)
        hold(agreement)
        pytest.fail("the hold has passed")

    monkeypatch.setattr(Agreement, "hold", lose_a_key_and_hold)
    with pytest.raises(AssertionError, match="first-write-1-1"):
        cluster.check_replication("no_fault", KEYS, **BRIEFLY)


def test_a_primary_passes_with_the_arguments_that_its_failure_names(cluster_factory):
    """Its replicas run another program, and the failed check leaves keys behind on which they differ."""
    primary, replica = (program(quirks.make_app, {"QUIRK": "FirstNodeOnly", "ROLE": role}) for role in "pr")
    cluster = cluster_factory(nodes={"s1": primary, "s2": replica, "s3": replica})
    WRITE(cluster["s1"].api, "mine", "kept")
    with pytest.raises(AssertionError, match=r"nodes=\['s1'\]"):
        cluster.check_replication("node_down", KEYS, durable=False, for_s=0.3, within_s=0.5)

    result = cluster.check_replication("everything_deleted", KEYS, durable=False, nodes=["s1"], for_s=0.3)
    history = read_history(cluster.histories[-1])
    assert sorted(loss.node for loss in history.losses) == ["s2", "s3"]
    assert history.promises.replicas == ("s1", "s2", "s3")
    assert any("s1 was never emptied" in note for note in result.notes)
    assert cluster["s3"].api.get("/keys/mine").json() == "kept"
    assert conclusion_of(cluster).verdict == "yes"


@on_store(quirks.Silent)
def test_a_pass_admits_that_its_fault_has_met_no_write_and_no_traffic(cluster):
    def unless_cut(change):
        def refusing(*arguments):
            if any(fault.ended is None for fault in cluster.faults):
                raise Refused("read-only")
            change(*arguments)

        return refusing

    functions = {"write": unless_cut(WRITE), "delete": unless_cut(DELETE)}
    result = cluster.check_replication("partition", KEYS, for_s=0.3, **functions)
    assert (result.verdict, result.acknowledged) == ("passed", 0)
    assert result.sent < 100
    for phrase in ("no write was acknowledged", "no traffic", "nodes=['s1']"):
        assert phrase in " ".join(result.notes)


@on_store(quirks.PlainKeysOnly)
def test_unusual_data_is_used_only_if_it_works_without_a_fault(cluster):
    result = cluster.check_replication("unusual_data", KEYS, for_s=0.3)
    (note,) = [note for note in result.notes if "key-with-colon" in note]
    assert "404" in note
    assert "" in cluster["s1"].api.get("/keys").json().values()
