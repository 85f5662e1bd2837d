"""`cluster.crash_points()` on real nodes: what its loop restores, and what it refuses."""

import os
import signal
import time
from dataclasses import replace
from pathlib import Path

import pytest

from cutheal import (
    ConditionNotMet,
    CrashPoint,
    ExternalProgram,
    FaultNotApplied,
    HttpOk,
    Instance,
    NodeDied,
    Unreachable,
    Unsupported,
    Wsgi,
)
from cutheal.harness.cluster.crash_points import node_restarts, run
from cutheal.harness.machine.disks.recording.control import RecordingLimits
from cutheal.harness.programs.containers import Container
from cutheal.harness.resolver.nodes import resolve_node
from cutheal.outcomes.verdicts import Case
from tests.cluster.crash_points.shop import (
    FILE,
    SHOP,
    SQLITE_SHOP,
    lost_orders,
    make_app,
    make_sqlite_app,
    orders_of,
    place_orders,
    start_shop,
)
from tests.observations import take_observed

pytestmark = [pytest.mark.takes_long, pytest.mark.usefixtures("disks")]

WITHIN_S = 60


def turns(cluster, points):
    for point in points:
        cluster.wait_ready(within_s=WITHIN_S)
        yield point


def recordings_of(cluster):
    return list(cluster.parts.deployment.directory.glob("*.recording-*"))


@pytest.mark.parametrize(
    ("save", "power_loss", "loses_orders"),
    [("renamed", False, False), ("renamed", True, True), ("synced", True, False)],
)
def test_only_a_power_loss_loses_what_was_not_synced(cluster_factory, save, power_loss, loses_orders):
    cluster = start_shop(cluster_factory, save)
    with cluster.crash_points(power_loss=power_loss) as points:
        times = place_orders(cluster["s1"])
    assert any(lost_orders(cluster["s1"], times, point) for point in turns(cluster, points)) is loses_orders


def test_a_power_loss_finds_a_file_that_is_renamed_without_a_sync(cluster_factory):
    cluster = start_shop(cluster_factory, "directory_synced")
    with cluster.crash_points(power_loss=True) as points:
        place_orders(cluster["s1"])
    with pytest.raises(NodeDied, match="JSONDecodeError"):
        list(turns(cluster, points))
    assert set((cluster["s1"].data_dir / FILE).read_bytes()) == {0}
    assert f"`{FILE}` has its size, but not its data" in str(points.run.current)


@pytest.mark.parametrize("budget_real_s", [None, 600])
def test_each_state_of_an_instant_has_other_files(cluster_factory, budget_real_s):
    cluster = start_shop(cluster_factory, "synced")
    with cluster.crash_points(power_loss=True, budget_real_s=budget_real_s) as points:
        place_orders(cluster["s1"], prefix="x" * 3000)
    files, states = [], set()
    for point in turns(cluster, points):
        contents = {(path.name, path.read_bytes()) for path in cluster["s1"].data_dir.iterdir()}
        files.append((point.time, frozenset(contents)))
        states.add(point.state if isinstance(point.state, str) else "seeded")
    assert len(set(files)) == len(files)
    assert states == {"nothing", "names", "torn"} | ({"seeded"} if budget_real_s else set())


def test_the_parts_together_find_what_the_whole_set_finds(cluster_factory):
    failures = 0
    for index in range(3):
        cluster = start_shop(cluster_factory, "in_place")
        with cluster.crash_points(part=(index, 3)) as points:
            place_orders(cluster["s1"])
        try:
            list(turns(cluster, points))
        except NodeDied:
            failures += 1
        if not points.run.tried:
            assert len(take_observed(cluster, Case.NOT_APPLICABLE)) == 1
    assert 0 < failures < 3


@pytest.mark.parametrize(
    ("pragmas", "power_loss", "loses_orders"),
    [(["synchronous=full"], True, True), (["journal_mode=wal", "synchronous=off"], False, False)],
)
def test_sqlite_keeps_its_documented_promises(cluster_factory, pragmas, power_loss, loses_orders):
    cluster = cluster_factory(program=SQLITE_SHOP, config={"pragmas": pragmas}, nodes=1, disk=True)
    with cluster.crash_points(power_loss=power_loss) as points:
        times = place_orders(cluster["s1"])
    losses = []
    for point in turns(cluster, points):
        assert point.mapped_file is None  # SQLite rebuilds its -shm file.
        if lost := lost_orders(cluster["s1"], times, point):
            losses.append(lost)
            break
    assert bool(losses) is loses_orders


def test_a_file_that_is_rewritten_in_place_breaks_the_start(cluster_factory):
    cluster = start_shop(cluster_factory, "in_place")
    with cluster.crash_points() as points:
        place_orders(cluster["s1"])
    with pytest.raises(NodeDied, match="JSONDecodeError") as caught:
        list(turns(cluster, points))
    assert "restart=" not in str(caught.value)
    assert (cluster["s1"].data_dir / FILE).read_bytes() == b""


def test_the_loop_goes_on_after_a_failure_that_the_test_has_caught(cluster_factory):
    cluster = start_shop(cluster_factory, "in_place")
    with cluster.crash_points(budget_real_s=600) as points:
        place_orders(cluster["s1"])
    failures = []
    for point in points:
        try:
            cluster.wait_ready(within_s=30)
        except (AssertionError, NodeDied) as error:
            failures.append(f"{point}: {error}")
    assert (len(failures), points.run.tried) == (1, 4)


def test_a_truncation_is_tried_although_most_such_calls_change_nothing(cluster_factory):
    cluster = start_shop(cluster_factory, "overwritten")
    (order,) = place_orders(cluster["s1"], count=1)
    with cluster.crash_points() as points:
        cluster["s1"].api.delete(order)
        place_orders(cluster["s1"], count=4)
    with pytest.raises(NodeDied, match="Extra data"):
        list(turns(cluster, points))


@pytest.mark.parametrize("netns", [False, True])
@pytest.mark.cutheal_accept("idle-fault", reason="the faults only show that the next turn ends them")
def test_all_nodes_go_back_to_one_instant_and_return_afterward(cluster_factory, netns):
    program = ExternalProgram(Wsgi(make_app, netns=netns))
    cluster = cluster_factory(program=program, config={"save": "renamed"}, nodes=2, disk=True, time_scale=1)
    s1, s2 = cluster.nodes
    times = {s1: {}, s2: {}}
    with cluster.crash_points() as points:
        for round_name in "ab":
            for node in (s1, s2):
                times[node] |= place_orders(node, 1, round_name)
    s1.api.post("/after-the-block")
    for point in turns(cluster, points):
        assert isinstance(point, CrashPoint)
        assert [lost_orders(node, times[node], point) for node in (s1, s2)] == [set(), set()]
        # None of this may reach the next turn.
        assert not (s2.data_dir / "stray").exists()
        (s2.data_dir / "stray").mkdir()
        s1.api.post("/in-a-turn")
        s1.disk.full()
        s2.pause()
    assert (orders_of(s1), orders_of(s2)) == ({*times[s1], "/after-the-block"}, set(times[s2]))
    assert all(fault.ended for fault in cluster.faults)
    assert recordings_of(cluster) == []


@pytest.mark.slow
@pytest.mark.parametrize("power_loss", [False, True])
def test_raft_keeps_acknowledged_instances_at_its_points(cluster_factory, power_loss):
    cluster = cluster_factory(cp=True, disk=True)
    leader = cluster.wait_leader(within_s=WITHIN_S)
    acknowledged = {}
    with cluster.crash_points(power_loss=power_loss, budget_real_s=3) as points:
        for port in range(1, 4):
            leader.api.register("web", Instance("10.0.0.1", port), ephemeral=False)
            acknowledged[port] = time.monotonic()
    for point in points:
        cluster.wait_ready(within_s=600)
        ports = {instance.port for instance in leader.api.instances("web")}
        assert {port for port, at in acknowledged.items() if at < point.time} <= ports


def test_a_node_starts_after_those_that_it_waits_for(cluster_factory):
    cluster = cluster_factory(nodes={"app": replace(SQLITE_SHOP, after=["db"]), "db": SQLITE_SHOP}, disk=True)
    with cluster.crash_points(budget_real_s=0) as points:
        place_orders(cluster["app"])
    for _ in points:
        assert cluster["db"].lifecycle.ready_at > points.run.restored_at
        assert cluster["db"].lifecycle.ready_at < cluster["app"].conditions[-1][0]


def make_member(node):
    """The first start needs no peer. After a later one, a node serves only once s2 has started again."""
    started = Path(os.environ["STARTED"])
    needs_quorum = Path(node.data_dir, "shop.db").exists()
    if needs_quorum:
        (started / node.name).touch()
    shop = make_sqlite_app(node)

    def app(environ, start_response):
        if needs_quorum and not (started / "s2").exists():
            start_response("503 Service Unavailable", [])
            return []
        return shop(environ, start_response)

    return app


def member(started, after=()):
    return ExternalProgram(Wsgi(make_member, env={"STARTED": str(started)}), ready=HttpOk("/"), after=after)


def test_a_founder_that_needs_a_quorum_starts_together_with_its_peers(cluster_factory, tmp_path):
    cluster = cluster_factory(program=member(tmp_path, after=["s1"]), nodes=2, disk=True)
    with cluster.crash_points(budget_real_s=0) as points:
        place_orders(cluster["s1"])
    assert sum(1 for _ in turns(cluster, points)) == 1


def test_a_founder_with_its_own_program_is_reported_with_the_node_that_waits(
    cluster_factory, tmp_path, monkeypatch
):
    cluster = cluster_factory(nodes={"s1": member(tmp_path), "s2": member(tmp_path, after=["s1"])}, disk=True)
    with cluster.crash_points() as points:
        place_orders(cluster["s1"])
    with monkeypatch.context() as patch:
        patch.setattr(node_restarts, "step_timeout_s", lambda _: 0.1)
        with pytest.raises(ConditionNotMet) as failure:
            next(points)
    assert "s2 has not been started, because it waits for s1" in failure.value.__notes__[0]
    (tmp_path / "s2").touch()  # The teardown restarts the nodes.


def test_the_budget_ends_the_loop_and_the_summary_counts_the_kinds(cluster_factory):
    cluster = start_shop(cluster_factory, "renamed")
    with cluster.crash_points(budget_real_s=0) as points:
        place_orders(cluster["s1"], 20)
    assert len(list(turns(cluster, points))) == 1
    cluster.parts.review(since=0, has_passed=True)
    (summary,) = take_observed(cluster, Case.DETAIL)
    assert all(part in summary for part in ("1 of 5 points", "60 steps", "budget_real_s"))


def test_a_skipped_point_is_counted_and_excuses_its_crash(cluster_factory):
    cluster = start_shop(cluster_factory, "in_place")
    with cluster.crash_points() as points:
        points.run.label("while {node} was busy", "s1")
        place_orders(cluster["s1"])
    for point in points:
        assert str(point).endswith("while it was busy")
        if not (cluster["s1"].data_dir / FILE).read_bytes():
            cluster["s1"].process.wait(WITHIN_S)
            points.run.skip("it needs an operator")
    assert (points.run.turns.total, points.run.tried, points.run.skipped) == (
        4,
        3,
        {"it needs an operator": 1},
    )


def test_a_test_that_catches_a_failure_goes_on_although_further_nodes_have_exited(cluster_factory):
    cluster = start_shop(cluster_factory, "renamed", nodes=2)
    with cluster.crash_points() as points:
        place_orders(cluster["s1"])
    for _ in turns(cluster, points):
        for node in cluster.nodes:
            os.kill(node.process.pid, signal.SIGABRT)
            node.process.wait(WITHIN_S)
        with pytest.raises(NodeDied):
            cluster.wait_ready(within_s=WITHIN_S)
    assert points.run.tried == points.run.turns.total > 1


def test_an_exit_that_the_body_has_not_noticed_fails_its_own_point(cluster_factory):
    cluster = start_shop(cluster_factory, "renamed")
    with cluster.crash_points() as points:
        place_orders(cluster["s1"])
    point = next(turns(cluster, points))
    with pytest.raises(Unreachable):
        cluster["s1"].api.get("/exit")
    with pytest.raises(NodeDied):
        next(points)
    assert points.run.current is point


@pytest.mark.parametrize("power_loss", [False, True])
def test_a_shared_mapping_makes_only_the_points_of_a_kill_doubtful(cluster_factory, power_loss):
    cluster = start_shop(cluster_factory, "mapped")
    with cluster.crash_points(power_loss=power_loss, budget_real_s=0) as points:
        place_orders(cluster["s1"])
    (point,) = turns(cluster, points)
    assert point.mapped_file == (None if power_loss else f"`{FILE}` of s1")


def test_a_failure_inside_an_msync_is_certain(cluster_factory):
    cluster = start_shop(cluster_factory, "flushed_in_halves")
    with cluster.crash_points(budget_real_s=600) as points:
        place_orders(cluster["s1"])
    certain = [point for point in excused_turns(cluster, points) if not point.mapped_file]
    assert any(f"and syncing `{FILE}`" in str(point) for point in certain)


def excused_turns(cluster, points):
    for point in points:
        yield point
        points.run.skip("only the points matter")


@pytest.mark.parametrize("power_loss", [False, True])
def test_a_mapping_that_is_never_flushed_is_named(cluster_factory, power_loss):
    cluster = start_shop(cluster_factory, "never_flushed")
    with pytest.raises(FaultNotApplied, match=FILE), cluster.crash_points(power_loss=power_loss):
        place_orders(cluster["s1"])
    cluster = start_shop(cluster_factory, "never_flushed_but_logged")
    with cluster.crash_points(power_loss=power_loss, budget_real_s=0) as points:
        place_orders(cluster["s1"])
    list(turns(cluster, points))
    (gap,) = take_observed(cluster, Case.OUTSIDE_STATE)
    assert FILE in gap


@pytest.mark.parametrize("power_loss", [False, True])
def test_only_the_points_of_a_kill_lack_a_cache_that_would_be_outdated(cluster_factory, power_loss):
    cluster = start_shop(cluster_factory, "synced")
    cache = cluster["s1"].data_dir / "galera.cache"
    cache.write_text("recent changes")
    with cluster.crash_points(power_loss=power_loss, budget_real_s=0) as points:
        place_orders(cluster["s1"])
    assert [cache.exists() for _ in turns(cluster, points)] == [power_loss]
    assert cache.read_text() == "recent changes"


@pytest.mark.parametrize("fault", ["wipe", "lose_power"])
def test_a_loss_of_data_during_the_block_is_part_of_the_later_points(cluster_factory, fault):
    cluster = start_shop(cluster_factory, "renamed")
    s1 = cluster["s1"]
    with cluster.crash_points() as points:
        place_orders(s1, 1, "early")
        if fault == "lose_power":
            s1.lose_power()
        s1.restart(wipe=fault == "wipe")
        survivors, restarted_at = orders_of(s1), time.monotonic()
        place_orders(s1, 1, "late")
    later = [orders_of(s1) - {"/late0"} for point in turns(cluster, points) if point.time > restarted_at]
    assert later
    assert all(orders == survivors for orders in later)


def test_a_point_runs_the_program_that_the_node_had_then(cluster_factory):
    cluster = start_shop(cluster_factory, "renamed")
    s1, upgraded = cluster["s1"], replace(SHOP, name="upgraded")
    with cluster.crash_points() as points:
        place_orders(s1, 1)
        s1.restart(program=upgraded)
        upgraded_at = time.monotonic()
        place_orders(s1, 1)
    pairs = {(point.time > upgraded_at, s1.program is upgraded) for point in turns(cluster, points)}
    assert pairs == {(False, False), (True, True)}
    assert s1.program is upgraded


def test_a_recording_without_any_point_raises(cluster_factory):
    cluster = start_shop(cluster_factory, "in_memory")
    with pytest.raises(FaultNotApplied), cluster.crash_points():
        place_orders(cluster["s1"])
    assert recordings_of(cluster) == []


@pytest.mark.parametrize("limits", [RecordingLimits(size_bytes=30_000), RecordingLimits(steps=20)])
def test_a_recording_over_its_limit_is_refused_without_harm_to_the_node(cluster_factory, monkeypatch, limits):
    monkeypatch.setattr(run, "LIMITS", limits)
    cluster = start_shop(cluster_factory, "renamed")
    with pytest.raises(Unsupported, match="limit"), cluster.crash_points():
        place_orders(cluster["s1"], 20)
    assert len(orders_of(cluster["s1"])) == 20
    assert recordings_of(cluster) == []


@pytest.mark.parametrize("then_restarts", [False, True])
def test_a_change_behind_the_disk_of_a_running_node_is_refused(cluster_factory, then_restarts):
    cluster = start_shop(cluster_factory, "renamed")

    def record():
        with cluster.crash_points():
            (cluster["s1"].data_dir / "settings").write_text("changed")
            cluster.run_for(0.1)  # File times are coarse.
            place_orders(cluster["s1"])
            if then_restarts:
                cluster["s1"].restart()

    with pytest.raises(Unsupported, match="`settings`"):
        record()


def test_a_cluster_without_disks_is_refused(cluster):
    with pytest.raises(Unsupported, match="disk=True"):
        cluster.crash_points()


def test_a_shared_volume_is_refused(cluster_factory, monkeypatch):
    cluster = start_shop(cluster_factory, "renamed")
    sharing = ExternalProgram(Container("shop", volumes=["data:/data"], shares_volumes=True))
    with monkeypatch.context() as patch:  # No engine is needed to find that out.
        patch.setattr(cluster["s1"].state, "specs", [resolve_node("s1", sharing)])
        with pytest.raises(Unsupported, match="volume"):
            node_restarts.require_own_disks(cluster.parts, "the call")


def test_misuse_raises_instead_of_trying_nothing(cluster_factory):
    cluster = start_shop(cluster_factory, "renamed")
    with pytest.raises(TypeError, match="power_loss"):
        cluster.crash_points(power_loss="no")
    with pytest.raises(ValueError, match="budget_real_s"):
        cluster.crash_points(budget_real_s=-1)
    with cluster.crash_points(budget_real_s=0) as points:
        place_orders(cluster["s1"])
        with pytest.raises(RuntimeError):
            next(points)
    with pytest.raises(RuntimeError):
        list(points)
    assert len(list(turns(cluster, points))) == 1
    with pytest.raises(RuntimeError):
        next(points)
