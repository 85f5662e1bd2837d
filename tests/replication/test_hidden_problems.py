"""A check that finds no illegal value still reports an outage, a wipe without effect, and suspect data."""

from dataclasses import dataclass

import pytest

from cutheal import DistributedSystem, ExternalProgram, Function, NodeDied, Refused, read_history
from cutheal.harness.checkers import Outcome
from cutheal.outcomes.verdicts import Case
from tests.observations import take_observed
from tests.replication.stores import one_way, quirks
from tests.replication.subjects import KEYS, on_store, program

pytestmark = pytest.mark.takes_long

BRIEFLY = {"for_s": 0.3, "stories": ["update", "untouched"]}
WRITE = KEYS["eventual"]["write"]


def notes_with(phrase, result):
    return [note for note in result.notes if phrase in note]


# ---- outages ----


def refusing_while(is_refused):
    def write(api, key, value):
        if is_refused():
            raise Refused("no leader")
        WRITE(api, key, value)

    return write


def is_down(cluster, *names):
    return [node.name for node in cluster.nodes if not node.is_running] in [[name] for name in names]


@pytest.mark.slow
@on_store(leader=lambda _api: "s1")
@pytest.mark.cutheal_accept("no-successor")
def test_a_majority_that_takes_no_write_in_a_failover_is_a_violation(cluster):
    write = refusing_while(lambda: is_down(cluster, "s2", "s3"))
    result = cluster.check_replication("failover", KEYS, write=write, for_s=0.3, within_s=3)
    assert result.verdict == "failed"
    assert notes_with("majority", result)


@dataclass(frozen=True)
class Pairs(DistributedSystem):
    """A system that needs its second node, and may say so."""

    explanation: str | None
    name = "pairs"

    def programs(self, prefix):
        store = program(quirks.make_app, {"QUIRK": "LastWriterWins"}, netns=True)
        return {f"{prefix}s{number}": store for number in (1, 2, 3)}

    def url(self, addresses):
        return f"http://{addresses[0]}"

    def write(self, leader, others, key):
        pass

    def failover_problem(self, old, others, key):  # noqa: ARG002
        return None if old.is_running else self.explanation


@pytest.mark.slow
@pytest.mark.parametrize(
    ("explanation", "verdict"),
    [
        ("it needs s2", "passed"),
        pytest.param(None, "not tested", marks=pytest.mark.cutheal_accept("unstated-promise")),
    ],
)
def test_an_outage_is_only_a_fact_if_the_system_explains_it(cluster_factory, explanation, verdict):
    cluster = cluster_factory(program=Pairs(explanation))
    write = refusing_while(lambda: is_down(cluster, "s1", "s2") and not is_slowed(cluster))
    result = cluster.check_replication("failover", KEYS, write=write, for_s=0.3, within_s=3)
    assert result.verdict == verdict
    (note,) = notes_with("majority", result)
    assert ("it needs s2" in note) is bool(explanation)


def is_slowed(cluster):
    """Only the last round slows the links."""
    return any("slow" in fault.description for fault in cluster.faults)


@pytest.mark.slow
@on_store()
def test_a_node_that_takes_no_write_while_another_is_away_gets_a_note(cluster):
    write = refusing_while(lambda: is_down(cluster, "s3"))
    result = cluster.check_replication(
        "concurrent_clients", KEYS, write=write, stories=["stream-create"], for_s=0.3, within_s=3
    )
    assert result.verdict == "passed"
    assert notes_with("s1 took no write", result)


# ---- wipes ----


@pytest.mark.slow
@pytest.mark.parametrize(
    ("quirk", "scenario", "durable"),
    [
        (quirks.LogsHereAndKeepsItsJournalElsewhere, "empty_node", False),
        (quirks.HidesItsJournalElsewhere, "empty_node", True),
        (quirks.HidesItsJournalElsewhere, "empty_node_in_partition", False),
    ],
    ids=["by_the_file", "by_the_restart", "by_a_read"],
)
@pytest.mark.cutheal_accept("outside-state")
def test_a_wipe_that_leaves_the_data_has_tested_nothing(cluster_factory, quirk, scenario, durable):
    cluster = cluster_factory(program=program(quirks.make_app, {"QUIRK": quirk.__name__}), nodes=3)
    result = cluster.check_replication(scenario, KEYS, durable=durable, **BRIEFLY)
    assert result.verdict == "not tested"
    assert notes_with("no node was emptied", result)


@pytest.mark.slow
@on_store(quirks.HidesItsJournalElsewhere)
@pytest.mark.cutheal_accept("outside-state")
def test_a_file_elsewhere_that_may_be_an_export_is_a_gap_too(cluster):
    result = cluster.check_replication("empty_node", KEYS, durable=False, **BRIEFLY)
    assert result.verdict == "not tested"
    assert notes_with("s3.db", result)


@pytest.mark.slow
@pytest.mark.parametrize(
    "durable",
    [
        pytest.param(False, marks=on_store(quirks.InMemory)),
        pytest.param(True, marks=on_store(quirks.ExportsItsChanges)),
    ],
)
def test_a_wipe_that_empties_its_node_gets_no_note(cluster, durable):
    result = cluster.check_replication("empty_node", KEYS, durable=durable, **BRIEFLY)
    assert (result.verdict, result.notes) == ("passed", [])


# ---- data that changes by itself ----


def nested_contents(api):
    return {"tables": {"shop": api.get("/keys").json()}}


@pytest.mark.parametrize(
    "entry",
    [
        pytest.param("customer1", marks=on_store(quirks.ForgetsCustomersInARestart)),
        pytest.param("tables", marks=on_store(quirks.ForgetsCustomersInARestart, data=nested_contents)),
    ],
)
@pytest.mark.cutheal_accept("changed-data")
def test_earlier_data_that_vanishes_from_all_nodes_is_a_violation(cluster, entry):
    for key in ("customer1", "product1"):
        WRITE(cluster["s1"].api, key, "kept")
    cluster.wait_converged(within_s=30)
    result = cluster.check_replication("no_fault", KEYS, **BRIEFLY)
    (note,) = result.notes
    assert (result.verdict, note.split()[-1]) == ("failed", entry)


@pytest.mark.slow
@pytest.mark.parametrize("data", ["/keys", None])
@pytest.mark.cutheal_accept("changed-data")
def test_an_agreed_value_that_changes_without_a_write_is_a_violation(cluster_factory, data):
    store = program(quirks.make_app, {"QUIRK": "ReversesConflictsInARestart"}, data=data)
    result = cluster_factory(program=store, nodes=3).check_replication(
        "partition", KEYS, stories=["both-create"], for_s=0.3, within_s=5
    )
    (note,) = result.notes
    assert result.verdict == "failed"
    assert "both-create-1-" in note


@on_store(quirks.AltersCustomersInARestart)
def test_earlier_data_that_changes_on_all_nodes_is_a_gap_because_the_store_may_write_it(cluster):
    WRITE(cluster["s1"].api, "customer1", "kept")
    cluster.wait_converged(within_s=30)
    assert cluster.check_replication("no_fault", KEYS, **BRIEFLY).verdict == "not tested"
    assert len(take_observed(cluster, Case.CHANGED_DATA)) == 1


@on_store(quirks.RenewsLeases)
def test_leases_from_before_a_check_are_neither_changed_nor_differing_data(cluster):
    WRITE(cluster["s1"].api, "customer1", "kept")
    cluster.wait_until(lambda: len(cluster["s1"].api.get("/keys").json()), 4, within_s=30)
    assert cluster.check_replication("partition", KEYS, **BRIEFLY).verdict == "passed"


@on_store(quirks.KeepsCustomersToItself, data=None, digest=lambda api: repr(sorted(api.get("/keys").json())))
def test_digests_that_differ_from_the_start_are_a_violation(cluster):
    WRITE(cluster["s1"].api, "customer1", "only here")
    assert cluster.check_replication("no_fault", KEYS, **BRIEFLY).verdict == "failed"
    assert len(take_observed(cluster, Case.DIFFERING_DATA)) == 1


@on_store(quirks.ReplaysItsLogSlowly, data=None)
def test_a_write_with_an_unknown_outcome_is_not_repeated_and_excuses_a_replayed_value(cluster):
    assert cluster.check_replication("no_fault", KEYS, stories=["both-create"], for_s=0.5).verdict == "passed"
    operations = read_history(cluster.histories[-1]).operations
    writes = [(write.key, write.value) for write in operations if write.f == "write"]
    unknown = [(write.key, write.value) for write in operations if write.outcome is Outcome.INFO]
    assert {writes.count(write) for write in unknown if write in writes} == {1}


@pytest.mark.slow
@on_store(quirks.NeverElects, leader=lambda _api: "s1")
def test_a_check_that_raises_leaves_only_facts_for_a_test_that_expects_its_error(cluster):
    write = refusing_while(lambda: cluster["s2"].pid != first_pid)
    first_pid = cluster["s2"].pid
    with pytest.raises(AssertionError):
        cluster.check_replication("failover", KEYS, write=write, for_s=0.3, within_s=3)
    assert any("took a write" in text for text in take_observed(cluster, Case.DETAIL))


# ---- rounds that are played again ----


@pytest.mark.slow
@on_store(quirks.GivesUpOnSlowLinks)
def test_a_catch_up_that_has_missed_its_moment_is_played_again(cluster):
    result = cluster.check_replication("crash_in_catch_up", KEYS, stories=["bulk-update"], for_s=1)
    assert result.verdict == "passed"
    assert len({fault.description for fault in cluster.faults if "slow" in fault.description}) > 1


@pytest.mark.slow
@pytest.mark.needs_linux
@pytest.mark.parametrize("netns", [False, True], ids=["proxies", "namespaces"])
def test_a_store_without_replies_has_none_to_lose(cluster_factory, netns):
    program = ExternalProgram(Function(one_way.serve, peer_port=True, netns=netns), data="/keys")
    cluster = cluster_factory(program=program, nodes=3)
    assert cluster.check_replication("lost_replies", KEYS, **BRIEFLY).verdict == "not applicable"
    assert cluster.check_replication("partition", KEYS, **BRIEFLY).verdict == "passed"


# ---- nodes that refuse to start empty ----


@on_store(quirks.RefusesToStartEmpty)
def test_the_promise_to_refill_decides_about_a_node_that_refuses_to_start_empty(cluster):
    assert cluster.check_replication("empty_node", KEYS, refills=False).verdict == "not applicable"
    with pytest.raises(ValueError, match="refills"):
        cluster.check_replication("empty_node", KEYS, refills="no")
    with pytest.raises(NodeDied):
        cluster.check_replication("empty_node", KEYS, refills=True, **BRIEFLY)
