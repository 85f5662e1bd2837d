"""What a replication check fails for, and what a pass admits that it has not staged."""

import re
import time
from contextlib import suppress
from uuid import uuid4

import pytest

from cutheal import ApiError, Refused, read_history
from cutheal.harness.checkers.model_registry import check_history
from cutheal.harness.cluster.replication.judging import agreement
from cutheal.harness.cluster.replication.preparation import ReplicationPlan, check_replication
from tests.replication.stores import primary, quirks
from tests.replication.subjects import KEYS, on_store, program

pytestmark = pytest.mark.takes_long

BRIEFLY = {"for_s": 0.3, "within_s": 3}
READ, WRITE, DELETE = (KEYS["eventual"][name] for name in ("read", "write", "delete"))


def conclusion_of(cluster):
    return check_history("eventual", read_history(cluster.histories[-1]))


@on_store(quirks.OnlyReadsReplicate)
def test_contents_that_only_a_read_repairs_have_not_converged(cluster):
    with pytest.raises(AssertionError, match=r"first-write-1-2: .*no such key"):
        cluster.check_replication("no_fault", KEYS, for_s=0.3, within_s=0.5)


def test_contents_are_compared_between_nodes_that_run_different_programs(cluster_factory):
    nodes = {
        name: program(quirks.make_app, {"QUIRK": "OnlyReadsReplicate", "ROLE": name})
        for name in ("s1", "s2", "s3")
    }
    with pytest.raises(AssertionError, match=r"first-write-1-2: .*no such key"):
        cluster_factory(nodes=nodes).check_replication("no_fault", KEYS, for_s=0.3, within_s=0.5)


@on_store(quirks.ForgetsAKeyInACut, data=None)
def test_without_contents_a_key_that_nothing_has_changed_is_read_again_after_a_fault(cluster):
    with pytest.raises(AssertionError, match=r"\A.*s3 had been cut off"):
        cluster.check_replication("partition", KEYS, stories=["untouched"], for_s=1, within_s=2)
    assert {finding.kind for finding in conclusion_of(cluster).findings} == {"diverged"}


@pytest.mark.slow
@pytest.mark.parametrize("data", ["/keys", None])
def test_a_node_has_to_serve_reads_after_the_heal_without_a_restart(cluster_factory, data):
    store = program(quirks.make_app, {"QUIRK": "FailsReadsAfterACut"}, data=data)
    with pytest.raises(AssertionError, match=r"\AReads fail on s3 .*s3 had been cut off.*\n.*503"):
        cluster_factory(program=store, nodes=3).check_replication(
            "partition", KEYS, stories=["update"], for_s=1, within_s=2
        )


def contents_with_one_prefix(api):
    return {f"key: {key}": value for key, value in api.get("/keys").json().items()}


@on_store(quirks.OnlyReadsReplicate, data=contents_with_one_prefix)
def test_a_key_that_differs_from_the_start_hides_no_other_key(cluster):
    WRITE(cluster["s1"].api, "mine", "only here")
    with pytest.raises(AssertionError, match=r"first-write-1-2: .*no such key"):
        cluster.check_replication("no_fault", KEYS, for_s=0.3, within_s=0.5)


@pytest.mark.slow
@on_store(quirks.ForgetsDeletesInARestart, data=None)
def test_deletes_have_to_survive_a_restart(cluster):
    with pytest.raises(AssertionError, match=r"\A.*restarted") as failure:
        cluster.check_replication("no_fault", KEYS, **BRIEFLY)
    assert {finding.kind for finding in conclusion_of(cluster).findings} == {"resurrected"}
    failing = {re.sub(r"-1-\d+", "", finding.key) for finding in conclusion_of(cluster).findings}
    assert [story for story in failing if story not in str(failure.value)] == []


@pytest.mark.slow
@on_store(quirks.ReadOnlyAfterARestart)
def test_restarted_nodes_have_to_take_writes(cluster):
    with pytest.raises(AssertionError, match=r"restarted\n.*503"):
        cluster.check_replication("no_fault", KEYS, **BRIEFLY)


@pytest.mark.slow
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


@pytest.mark.slow
@on_store(quirks.GoesOnAlone)
def test_a_fault_outlasts_the_changes_that_a_node_takes_late(cluster):
    write_times = []

    def write(api, key, value):
        WRITE(api, key, value)
        write_times.append(time.monotonic())

    cluster.check_replication("partition", KEYS, write=write, for_s=1.5)
    healed_at = cluster.faults[0].ended
    assert healed_at - max(at for at in write_times if at < healed_at) >= 0.5


@pytest.mark.slow
@on_store(quirks.GoesOnAlone)
def test_a_node_that_takes_changes_late_gets_no_conflict_that_the_application_avoids(cluster):
    result = cluster.check_replication("partition", KEYS, conflicts="avoid", for_s=1)
    assert result.acknowledged < result.sent
    keys = {operation.key for operation in read_history(cluster.histories[-1]).operations}
    assert [key for key in keys if key.startswith("both-")] == []


@on_store()
def test_the_nodes_have_to_keep_agreeing(cluster, monkeypatch):
    hold = agreement._hold

    def lose_a_key_and_hold(*arguments, **keywords):
        DELETE(cluster["s1"].api, "first-write-1-1")
        cluster.wait_converged(within_s=30)
        hold(*arguments, **keywords)
        pytest.fail("the hold has passed")

    monkeypatch.setattr(agreement, "_hold", lose_a_key_and_hold)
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


@pytest.mark.slow
@pytest.mark.parametrize(("leader", "note_count"), [("s1", 0), ("s2", 1), (False, 1)])
def test_refusals_get_no_note_if_only_the_named_leader_takes_writes(cluster_factory, leader, note_count):
    store = program(quirks.make_app, {"QUIRK": "Silent"}, leader=lambda _api: leader)
    result = cluster_factory(program=store, nodes=3).check_replication(
        "no_fault", KEYS, stories=["delete"], **BRIEFLY
    )
    assert sum("nodes=['s1']" in note for note in result.notes) == note_count


@pytest.mark.slow
@on_store(quirks.Silent)
@pytest.mark.cutheal_accept("idle-fault")
def test_a_check_whose_cuts_have_met_no_traffic_has_tested_nothing(cluster):
    def unless_cut(change):
        def refusing(*arguments):
            if any(fault.ended is None for fault in cluster.faults):
                raise Refused("read-only")
            change(*arguments)

        return refusing

    functions = {"write": unless_cut(WRITE), "delete": unless_cut(DELETE)}
    result = cluster.check_replication("partition", KEYS, for_s=0.3, **functions)
    assert (result.verdict, result.acknowledged) == ("not tested", 0)
    assert result.sent < 150
    for phrase in ("no write was acknowledged", "traffic", "nodes=['s1']"):
        assert phrase in " ".join(result.notes)


@pytest.mark.slow
@on_store(quirks.PlainKeysOnly)
def test_unusual_data_is_left_out_if_the_node_that_is_sent_it_refuses_it(cluster):
    result = cluster.check_replication("unusual_data", KEYS, for_s=0.3)
    (note,) = [note for note in result.notes if "key-with-colon" in note]
    assert "404" in note
    assert "" in cluster["s1"].api.get("/keys").json().values()


@pytest.mark.parametrize(
    "story",
    [
        pytest.param("value-with-lines", marks=on_store(quirks.CorruptsReplicas)),
        pytest.param("delete-key-with-colon", marks=on_store(quirks.KeepsDeletesWithAColonToItself)),
    ],
)
def test_replication_has_to_keep_unusual_data_intact(cluster, story):
    with pytest.raises(AssertionError, match=story):
        cluster.check_replication("unusual_data", KEYS, for_s=0.3, within_s=1.5)
    assert conclusion_of(cluster).verdict == "no"


@pytest.mark.slow
@pytest.mark.parametrize(
    "expected",
    [
        pytest.param("(?s)refuses to delete.*404", marks=on_store(quirks.DeletesOnlyItsOwn)),
        pytest.param("(?s)refuses to delete.*restarted.*404", marks=on_store(quirks.NoDeletesAfterARestart)),
        pytest.param("(?s)No node.*restarted.*503", marks=on_store(quirks.NoUpdatesAfterARestart)),
    ],
)
def test_every_key_has_to_be_changeable_without_a_fault(cluster, expected):
    with pytest.raises(AssertionError, match=expected):
        cluster.check_replication("no_fault", KEYS, for_s=0.3, within_s=2)


@on_store(quirks.DemandsAUserAgent)
def test_every_change_of_http_route_names_a_user_agent(cluster):
    result = cluster.check_replication("no_fault", KEYS, stories=["update", "delete"], **BRIEFLY)
    assert (result.notes, result.acknowledged) == ([], result.sent)


@on_store(quirks.SetsCookiesInADelete)
@pytest.mark.parametrize("key", ["color", "secret"])
def test_http_route_returns_the_cookies_of_any_response(cluster, key):
    """The response that sets them has an error status for the second key."""
    api = cluster["s1"].api
    for _ in range(2):
        WRITE(api, key, "red")
        with suppress(ApiError):
            DELETE(api, key)
    assert READ(api, key) == "red"
    assert cluster["s1"].has_logged("cookies: (a=1; b=1|b=1; a=1)")


@on_store()
def test_the_nodes_that_take_writes_may_come_from_an_iterator(cluster):
    cluster.check_replication("no_fault", KEYS, nodes=iter(["s1", "s2"]), stories=["update"], **BRIEFLY)
    operations = read_history(cluster.histories[-1]).operations
    assert {operation.node for operation in operations if operation.f == "write"} == {"s1", "s2"}


@on_store(quirks.OnlyTheOwnerChangesAKey)
def test_a_node_may_refuse_both_the_update_and_the_delete_of_a_key(cluster):
    assert cluster.check_replication("no_fault", KEYS, for_s=0.3).verdict == "passed"


@pytest.mark.slow
@on_store(quirks.RevivesValuesAfterTheLastRestart)
def test_a_deleted_value_must_not_return_after_every_node_has_lost_its_data(cluster):
    with pytest.raises(AssertionError, match=r"(?s)\A[^\n]*s1 had restarted.*last-delete") as failure:
        cluster.check_replication("no_fault", KEYS, durable=False, **BRIEFLY)
    assert {finding.kind for finding in conclusion_of(cluster).findings} == {"resurrected"}
    assert "empty" not in str(failure.value)
    assert "nodes=" not in str(failure.value)


@pytest.mark.slow
@on_store(quirks.DropsBulkAfterTheLastRestart)
def test_a_backlog_must_not_be_lost_while_the_nodes_restart_in_turn(cluster):
    plan = ReplicationPlan(
        "backlog", KEYS, {}, durable=False, stories=["bulk-create"], backlog_keys=3, **BRIEFLY
    )
    with pytest.raises(AssertionError, match=r"(?s)lost.*s1 had restarted.*bulk-create"):
        check_replication(cluster.parts, plan)


@pytest.mark.slow
@on_store(quirks.RefillsWithoutBulk, data=None)
def test_without_contents_a_restarted_node_has_to_show_a_backlog_again(cluster):
    plan = ReplicationPlan(
        "backlog", KEYS, {}, durable=False, stories=["bulk-create"], backlog_keys=3, **BRIEFLY
    )
    with pytest.raises(AssertionError, match=r"(?s)s3 had restarted.*bulk-create"):
        check_replication(cluster.parts, plan)


@pytest.mark.slow
def test_a_node_must_not_fall_silent_during_the_last_hold(cluster_factory, monkeypatch):
    hold, silent = agreement._hold, []

    def data(api):
        if api.url in silent:
            raise ConnectionError("no response")
        return api.get("/keys").json()

    def silence_and_hold(*arguments, is_final):
        silent.extend([cluster["s3"].api.url] if is_final else [])
        hold(*arguments, is_final=is_final)

    monkeypatch.setattr(agreement, "_hold", silence_and_hold)
    cluster = cluster_factory(**on_store(data=data).kwargs)
    with pytest.raises(AssertionError, match=r"s3: .*no response"):
        cluster.check_replication("no_fault", KEYS, stories=["update"], **BRIEFLY)
    silent.clear()


@pytest.mark.slow
@pytest.mark.parametrize("scenario", ["partition", "bridge"])
@pytest.mark.cutheal_accept("outside-state")
def test_a_value_that_crosses_a_partition_means_that_nothing_was_tested(cluster_factory, tmp_path, scenario):
    """Under a bridge, a value may rightly take a detour."""
    shared = program(quirks.make_app, {"QUIRK": "SharesOneDirectory", "SHARED": str(tmp_path)})
    result = cluster_factory(program=shared, nodes=3).check_replication(
        scenario, KEYS, stories=["update"], for_s=0.5
    )
    is_crossed = scenario == "partition"
    assert result.verdict == ("not tested" if is_crossed else "passed")
    assert ["update-1-" in note for note in result.notes] == [True] * is_crossed


def own_write(api, key, value):
    WRITE(api, key, value)


@pytest.mark.slow
@on_store(quirks.Sharded)
@pytest.mark.parametrize("functions", [{}, {"write": own_write}], ids=["ours", "user"])
def test_a_sharded_store_is_sent_the_stories_of_the_keys_that_it_can_take(cluster, functions):
    result = cluster.check_replication("partition", KEYS, for_s=1, **functions)
    assert result.acknowledged > 60


@on_store(quirks.ListsDeletedKeys)
def test_deleted_keys_that_stay_in_the_contents_get_a_note(cluster):
    (note,) = cluster.check_replication("no_fault", KEYS, stories=["delete"], for_s=0.3).notes
    assert "stale" in note


@on_store(data=lambda _api: {})
@pytest.mark.cutheal_accept("unchecked-data")
def test_contents_that_never_change_are_a_gap(cluster):
    result = cluster.check_replication("no_fault", KEYS, stories=["delete"], for_s=0.3)
    assert (result.verdict, ["data=" in note for note in result.notes]) == ("not tested", [True])


@pytest.mark.slow
@pytest.mark.parametrize("quirk", [quirks.RenewsLeases, quirks.RenewsLeasesNamedLikeKeys])
def test_unrelated_entries_may_keep_changing(cluster_factory, quirk):
    cluster = cluster_factory(program=program(quirks.make_app, {"QUIRK": quirk.__name__}), nodes=3)
    result = cluster.check_replication("partition", KEYS, stories=["delete"], for_s=0.5, within_s=20)
    assert result.verdict == "passed"
    assert [note for note in result.notes if "again" in note or "gone" in note] == []


@on_store(quirks.RenewsLeases, data=lambda api: {"all": api.get("/keys").json()})
@pytest.mark.cutheal_accept("unchecked-data")
def test_an_entry_that_keeps_changing_and_has_our_keys_is_a_gap(cluster):
    result = cluster.check_replication("no_fault", KEYS, stories=["delete"], for_s=0.3, within_s=20)
    assert result.verdict == "not tested"
    assert [note for note in result.notes if note.endswith(": all")]


@on_store(quirks.KeepsItsNameToItself)
def test_an_unrelated_entry_must_not_differ_for_good(cluster):
    with pytest.raises(AssertionError, match=r"(?s)index: s1.*guessed.*index"):
        cluster.check_replication("no_fault", KEYS, for_s=0.3, within_s=1.5)


def refuse_if_missing(api, key):
    if KEYS["eventual"]["read"](api, key) is None:
        raise Refused("no such key")
    DELETE(api, key)


def ignore_404(api, key):
    with suppress(ApiError):
        DELETE(api, key)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("advice", "delete"),
    [
        pytest.param("Refused", refuse_if_missing, marks=on_store(quirks.IgnoresTheDeleteOfAMissingKey)),
        pytest.param("delete=", ignore_404, marks=on_store(quirks.LeavesATombstoneAndRefuses)),
    ],
)
def test_a_misleading_delete_of_a_missing_key_gets_advice_that_works(cluster, advice, delete):
    arguments = {"conflicts": "latest", "stories": ["create-here-delete-there"], "for_s": 0.5}
    with pytest.raises(AssertionError, match=advice):
        cluster.check_replication("partition", KEYS, within_s=2, **arguments)
    assert cluster.check_replication("partition", KEYS, delete=delete, **arguments).verdict == "passed"


def records_of(api, key):
    """Return the value of each record with a key, by the ID that its writer has made up."""
    return {name: value for name, (title, value) in api.get("/keys").json().items() if title == key}


def write_all_records(api, key, value):
    for name in records_of(api, key) or [uuid4().hex]:
        WRITE(api, name, [key, value])


def delete_all_records(api, key):
    for name in records_of(api, key):
        DELETE(api, name)


@pytest.mark.slow
@on_store()
def test_records_with_assigned_ids_pass_if_every_node_reads_the_same_one(cluster):
    def check(choose):
        def read(api, key):
            records = records_of(api, key)
            return records[choose(records)] if records else None

        functions = {"write": write_all_records, "delete": delete_all_records, "read": read}
        stories = ["both-create", "both-delete-create", "update-here-delete-there"]
        return cluster.check_replication("partition", stories=stories, for_s=0.3, within_s=3, **functions)

    assert check(min).verdict == "passed"
    with pytest.raises(AssertionError, match="data= is equal"):
        check(lambda records: next(iter(records)))


@pytest.mark.slow
@pytest.mark.cluster(program=program(primary.make_app), nodes=3)
@pytest.mark.cutheal_accept("unstated-promise")
def test_a_failover_without_a_successor_has_tested_nothing(cluster):
    assert cluster.check_replication("failover", KEYS, nodes=["s1"]).verdict == "not applicable"
    result = cluster.check_replication("failover", KEYS, stories=["leader-create"], for_s=0.5, within_s=5)
    assert result.verdict == "not tested"
    assert [note for note in result.notes if "nodes=['s1']" in note]
