"""The scenarios with long faults or large data find bugs that need those, and pass the correct stores."""

import re
import tracemalloc

import pytest

from cutheal import NodeDied, read_history
from cutheal.harness.checkers.model_registry import check_history
from cutheal.harness.cluster.replication.clients import load
from cutheal.harness.cluster.replication.clients.large_values import condense, expand, expand_key
from cutheal.harness.cluster.replication.rounds import far_behind, size_limits
from cutheal.harness.cluster.replication.rules.stories import LARGEST_KEY
from tests.replication.stores import long_bugs
from tests.replication.subjects import CONFLICTS, FACTORIES, KEYS, program, program_of

pytestmark = [pytest.mark.takes_long, pytest.mark.timeout(900)]


@pytest.fixture
def small_backlog(monkeypatch):
    monkeypatch.setattr(load, "BACKLOG_CHANGES", 150)
    monkeypatch.setattr(far_behind, "SMALL_KEYS_PER_CLIENT", 11)
    monkeypatch.setattr(far_behind, "VOLUME_KB", 3 * 1024)
    monkeypatch.setattr(far_behind, "STORED_KB", 2 * 1024)


def cluster_of(cluster_factory, store, nodes=3, env=None, **options):
    if issubclass(store, long_bugs.Elections):
        options["leader"] = "/leader"
    subject = program(long_bugs.make_app, {"STORE": store.__name__, **(env or {})}, **options)
    return cluster_factory(program=subject, nodes=nodes)


def findings_of(cluster):
    findings = check_history("eventual", read_history(cluster.histories[-1])).findings
    return {finding.kind for finding in findings}


# ---- large values ----


def test_a_large_value_has_the_size_of_its_label_and_does_not_repeat_itself():
    value = expand("v7-256KB")
    assert len(value) == 256 * 1024
    assert len({value[start : start + 16] for start in range(0, len(value), 16)}) == len(value) / 16
    assert condense(value) == "v7-256KB"


@pytest.mark.parametrize(
    "damage",
    [
        lambda value: value[:-1],
        lambda value: value + "x",
        lambda value: value[:5000] + "!" + value[5001:],
        lambda value: value[:8],
        lambda value: value[1:],
        lambda value: value[:9] + expand("v8-256KB")[9:],
    ],
    ids=["shorter", "longer", "one_character", "only_the_label", "no_label", "noise_of_another"],
)
def test_a_damaged_value_is_short_and_differs_from_its_label(damage):
    text = condense(damage(expand("v7-256KB")))
    assert text != "v7-256KB"
    assert len(text) < 100


@pytest.mark.parametrize(("suffix", "length"), [("-64B", 64), ("-64KB", 65_536), (":a:b", 17)])
def test_a_key_has_the_size_of_its_label_and_begins_with_its_name(suffix, length):
    key = expand_key(f"largest-1-100{suffix}")
    assert (len(key), key[:13]) == (length, "largest-1-100")


# ---- the limits of unusual_data ----

LIMITS = {"stories": ["largest-key", "largest-value"], "for_s": 0.3}


def test_the_largest_accepted_sizes_are_kept_until_the_end(cluster_factory, monkeypatch):
    monkeypatch.setattr(size_limits, "_BOUNDS", size_limits._BOUNDS | {LARGEST_KEY: ("key", 1024)})
    cluster = cluster_of(cluster_factory, long_bugs.RefusesLargeValues)
    result = cluster.check_replication("unusual_data", KEYS, **LIMITS)
    assert result.verdict == "passed"
    assert any("128 KB" in note for note in result.notes)
    contents = cluster["s3"].api.get("/keys").json()
    assert (max(map(len, contents)), max(map(len, contents.values()))) == (1024, 65_536)


def test_a_key_that_the_recovery_cannot_read_is_found(cluster_factory):
    cluster = cluster_of(cluster_factory, long_bugs.LengthOfKeyInOneByte)
    with pytest.raises(NodeDied, match="255"):
        cluster.check_replication("unusual_data", KEYS, stories=["largest-key"], for_s=0.3)


@pytest.mark.slow
def test_a_value_that_the_peers_cannot_read_is_found(cluster_factory):
    cluster = cluster_of(cluster_factory, long_bugs.PeersRejectLargeMessages, data=None)
    with pytest.raises(AssertionError, match="message too large") as failure:
        cluster.check_replication("unusual_data", KEYS, stories=["largest-value"], for_s=0.3, within_s=2)
    assert "largest-value" in str(failure.value)
    assert findings_of(cluster)


# ---- long_partition ----


def test_a_long_partition_outlasts_the_patience_of_a_leader(cluster_factory):
    cluster = cluster_of(cluster_factory, long_bugs.LeaderGivesUpOnItsFollowers, env={"PATIENCE_S": "2"})
    with pytest.raises(AssertionError, match=r"\A.*cut off.* [\d.]+ s"):
        cluster.check_replication("long_partition", KEYS, for_s=0.8, within_s=8)
    assert "lost" in findings_of(cluster)


@pytest.mark.slow
def test_a_long_partition_kills_the_odd_node_and_writes_to_both_halves_until_its_end(cluster_factory):
    cluster = cluster_factory(program=program_of("elections"), nodes=3)
    assert (
        cluster.check_replication("long_partition", KEYS, conflicts="latest", for_s=0.6).verdict == "passed"
    )
    history = read_history(cluster.histories[-1])
    alone, split = (fault for fault in history.faults if fault.facts.cut)
    [kill] = [fault for fault in history.faults if fault.since_ns < split.since_ns < fault.until_ns]
    for cut, writers in ((alone, {"s1", "s2", "s3"}), (split, {"s1", "s2", "s3"} - {*kill.facts.nodes})):
        assert cut.until_ns - cut.since_ns > 6e9
        late = (each for each in history.operations if cut.since_ns + 4e9 < each.invoked_ns < cut.until_ns)
        assert {each.node for each in late if each.f != "read"} == writers


# ---- far_behind ----


@pytest.mark.usefixtures("small_backlog")
def test_a_replica_that_cannot_catch_up_fails_with_its_own_words(cluster_factory):
    cluster = cluster_of(cluster_factory, long_bugs.PrimaryHasNoSnapshots)
    stalled = r"\A(s3 has|s2 and s3 have) made no progress"  # Fast clients can outrun s2 as well.
    with pytest.raises(AssertionError, match=rf"{stalled}(.*\n)+.*has been recycled"):
        cluster.check_replication("far_behind", KEYS, nodes=["s1"], for_s=1, within_s=4)
    assert findings_of(cluster)


@pytest.mark.slow
@pytest.mark.usefixtures("small_backlog")
@pytest.mark.parametrize("data", ["/keys", None], ids=["with_data", "without_data"])
def test_a_replica_that_is_only_slow_gets_a_note(cluster_factory, monkeypatch, data):
    monkeypatch.setattr(far_behind, "VOLUME_KB", 8 * 1024)
    cluster = cluster_of(cluster_factory, long_bugs.SlowWithLargeValues, data=data)
    result = cluster.check_replication("far_behind", KEYS, for_s=1, within_s=5)
    assert result.verdict == "passed"
    assert any("within_s to catch up" in note for note in result.notes)


@pytest.mark.slow
@pytest.mark.usefixtures("small_backlog")
def test_a_refused_size_is_left_out_and_the_result_has_the_measured_volume(cluster_factory):
    cluster = cluster_of(cluster_factory, long_bugs.RefusesLargeValues)
    result = cluster.check_replication("far_behind", KEYS, for_s=1)
    assert result.verdict == "passed"
    assert any("100 KB and 256 KB" in note for note in result.notes)
    assert any("150 changes and 3.0 MB" in note for note in result.notes)


@pytest.mark.slow
@pytest.mark.usefixtures("small_backlog")
def test_a_large_value_that_the_replication_damages_is_found_by_reads_alone(cluster_factory):
    cluster = cluster_of(cluster_factory, long_bugs.ReplicationCutsLargeValues, data=None)
    with pytest.raises(AssertionError, match="65,536 characters") as failure:
        cluster.check_replication("far_behind", KEYS, for_s=1, within_s=3)
    assert len(str(failure.value)) < 10_000


# ---- at full size ----


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "nodes", "scenario"),
    [
        (long_bugs.RestoreStopsAtLargeRecord, 3, "far_behind"),
        (long_bugs.SnapshotsEndAt4MB, 3, "far_behind"),
        (long_bugs.BytesInFlightLeak, 3, "far_behind"),
        (long_bugs.LeaderGivesUpOnItsFollowers, 3, "long_partition"),
        (long_bugs.HalfIsAQuorum, 4, "long_partition"),
    ],
)
def test_a_long_scenario_finds_the_bug(cluster_factory, bug, nodes, scenario):
    cluster = cluster_of(cluster_factory, bug, nodes)
    with pytest.raises(AssertionError) as failure:
        cluster.check_replication(scenario, KEYS, conflicts="latest", within_s=15)
    print(failure.value)
    assert findings_of(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("design", FACTORIES)
@pytest.mark.parametrize("scenario", ["long_partition", "far_behind"])
def test_a_correct_store_passes_a_long_scenario(cluster_factory, design, scenario):
    cluster = cluster_factory(program=program_of(design), nodes=3)
    nodes = ["s1"] if design == "primary" else []
    result = cluster.check_replication(scenario, KEYS, conflicts=CONFLICTS[design], nodes=nodes)
    assert result.verdict == "passed"


@pytest.mark.slow
@pytest.mark.parametrize("scenario", ["long_partition", "far_behind"])
@pytest.mark.parametrize("options", [{"profile": "corrected"}, {"cp": True}], ids=["corrected", "raft"])
def test_nodecore_passes_a_long_scenario(cluster_factory, options, scenario):
    result = cluster_factory(time_scale=0.2, **options).check_replication(scenario, conflicts="latest")
    assert result.verdict == "passed"


@pytest.mark.slow
def test_the_memory_of_a_check_does_not_grow_with_the_volume(cluster_factory, monkeypatch):
    monkeypatch.setattr(load, "BACKLOG_CHANGES", 150)
    cluster = cluster_factory(program=program(FACTORIES["primary"], data=None), nodes=3)
    tracemalloc.start()
    try:
        result = cluster.check_replication("far_behind", KEYS, nodes=["s1"], within_s=120)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    [written_mb] = re.findall(r"([\d.]+) MB", " ".join(result.notes))
    assert float(written_mb) > 60
    assert peak_bytes < 20e6
    assert cluster.histories[-1].stat().st_size < 5e6
