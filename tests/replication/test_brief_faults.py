"""`brief_faults` finds the errors of a disk that a node survives wrongly, and lets a careful node exit."""

import pytest

from cutheal import NodeDied, Unsupported, read_history
from cutheal.harness.cluster.replication.rounds import brief_faults
from tests.replication.stores import disk_errors
from tests.replication.subjects import KEYS, changing_raft, on_store, program
from tests.replication.test_long_scenarios import findings_of

pytestmark = [pytest.mark.takes_long, pytest.mark.timeout(900)]

needs_disks = pytest.mark.needs_linux


@pytest.fixture
def cluster_of(cluster_factory, monkeypatch):
    monkeypatch.setattr(brief_faults, "REST", 0.1)
    return lambda store: cluster_factory(
        program=program(disk_errors.make_app, {"STORE": store.__name__}), nodes=3, disk=True
    )


@pytest.mark.slow
@needs_disks
@pytest.mark.parametrize(
    "store", [disk_errors.ExitingPrimary, pytest.param(disk_errors.ExitingQuorum, marks=pytest.mark.slow)]
)
def test_a_node_that_exits_on_an_error_of_its_disk_is_started_again(cluster_of, store):
    result = cluster_of(store).check_replication("brief_faults", KEYS, conflicts="latest", for_s=1)
    assert result.verdict == "passed"
    assert {note.split()[0] for note in result.notes if "started again" in note} == {"s1", "s3"}


@needs_disks
@pytest.mark.slow
def test_a_node_that_stops_serving_on_an_error_of_its_disk_is_started_again(cluster_of):
    result = cluster_of(disk_errors.StopsServing).check_replication("brief_faults", KEYS, for_s=1, within_s=8)
    assert result.verdict == "passed"
    assert any("started again" in note for note in result.notes)


@needs_disks
def test_a_record_that_a_full_disk_has_dropped_is_found(cluster_of):
    cluster = cluster_of(disk_errors.SkipsRecordOnFullDisk)
    with pytest.raises(AssertionError, match=r"\A.*s3.*full"):
        cluster.check_replication("brief_faults", KEYS, for_s=2, within_s=4)
    assert findings_of(cluster)


@needs_disks
@pytest.mark.slow
def test_a_failed_sync_that_a_node_ignores_is_found(cluster_of):
    cluster = cluster_of(disk_errors.IgnoresFailedSync)
    with pytest.raises(AssertionError, match=r"\A.*syncs of s1"):
        cluster.check_replication("brief_faults", KEYS, within_s=6)
    assert findings_of(cluster)


@needs_disks
@pytest.mark.slow
@pytest.mark.parametrize("bug", ["ShortWriteIgnored", "FsyncRetried", "TornTailKept"])
def test_damage_in_the_middle_of_a_log_is_found(cluster_factory, bug):
    with pytest.raises(NodeDied, match="corrupt"):
        cluster_factory(program=changing_raft(bug), disk=True).check_replication("brief_faults", KEYS)


@pytest.mark.slow
@needs_disks
def test_only_the_node_whose_disk_fails_may_exit(cluster_of):
    with pytest.raises(NodeDied, match=r"\A[^\n]* s1 "):
        cluster_of(disk_errors.PeerExitsToo).check_replication("brief_faults", KEYS, for_s=1)


@needs_disks
@pytest.mark.slow
@pytest.mark.cutheal_accept("idle-fault", reason="the files are on no simulated disk")
def test_errors_of_a_disk_that_holds_no_data_are_a_gap(cluster_of):
    result = cluster_of(disk_errors.KeepsNoFiles).check_replication("brief_faults", KEYS, for_s=1)
    assert result.verdict == "not tested"
    assert any("node.data_dir" in note for note in result.notes)


@on_store()
def test_a_durable_store_needs_disks(cluster):
    with pytest.raises(Unsupported, match="disk=True"):
        cluster.check_replication("brief_faults", KEYS)


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"cp": True, "disk": True}], ids=["corrected", "raft"])
def test_nodecore_passes(cluster_factory, options):
    result = cluster_factory(time_scale=0.2, **options).check_replication("brief_faults", conflicts="latest")
    assert result.verdict == "passed"


# ---- the steps for a function of the test ----


@on_store()
def test_updating_changes_each_existing_key_once_and_does_not_wait_for_a_paused_node(cluster):
    def update_twice(run):
        cluster["s3"].pause()
        with run.updating("s1", "s3", value_kb=2):
            cluster["s3"].resume()
        with run.updating("s2"):
            pass

    cluster.check_replication(update_twice, KEYS, conflicts="avoid")
    history = read_history(cluster.histories[-1])
    pause, *_ = history.faults
    large = [each for each in history.operations if each.f == "write" and each.value.endswith("-2KB")]
    assert {each.node for each in large} == {"s1", "s3"}
    assert all(each.outcome == "ok" and each.invoked_ns < pause.until_ns for each in large)
    earlier = {each.key for each in history.operations if each.invoked_ns < pause.since_ns}
    updated = [each.key for each in history.operations if each.f != "read" and "-" in each.process[-2:]]
    assert len(set(updated)) == len(updated) > 4
    assert earlier.issuperset(updated)


@pytest.mark.slow
@on_store()
def test_fill_makes_the_data_of_a_returning_node_grow(cluster):
    def fill(run):
        with cluster["s3"].kill():
            run.fill(1, value_kb=16)

    assert cluster.check_replication(fill, KEYS, for_s=1).verdict == "passed"
    assert sum(map(len, cluster["s3"].api.get("/keys").json().values())) // 2**20 == 1


@on_store()
@pytest.mark.parametrize("sizes", [{"total_mb": 0}, {"total_mb": 10**6}, {"total_mb": 1, "value_kb": "4"}])
def test_fill_refuses_a_wrong_size(cluster, sizes):
    with pytest.raises(ValueError, match=list(sizes)[-1]):
        cluster.check_replication(lambda run: run.fill(**sizes), KEYS)
