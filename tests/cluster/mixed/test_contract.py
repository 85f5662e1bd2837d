"""Every fault, trigger, wait and role works on a cluster of different programs.

The tests take their parameters from cutheal's own lists, and `test_the_contract_is_complete` fails if one of
those lists gains an entry that has no check here.
"""

import asyncio
import errno
import inspect
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import get_args

import pytest

from cutheal import Cluster, ConditionNotMet, CuthealError, Node, NodeDied, Schedule, Unsupported
from cutheal.harness.cluster.nemesis.nemesis import BLOCKS
from cutheal.harness.cluster.triggers.triggers import Trigger
from cutheal.harness.faults import scheduled
from cutheal.harness.faults.catalog import LogAction
from cutheal.harness.faults.cut import CutKind, kinds_between_nodes
from cutheal.harness.faults.generator import FAULTS, MIXES
from cutheal.harness.faults.parameters import DiskFaultKind
from cutheal.harness.faults.roles import ROLES
from cutheal.harness.faults.topology import groups
from cutheal.harness.machine.disks.disk_control import DiskControl
from tests.cluster.mixed.conftest import Mode
from tests.cluster.mixed.observations import (
    SILENCE_S,
    WITHIN_S,
    ask,
    clock_s,
    is_cut_off,
    is_silent,
    reaches,
    responds,
    sync_real_s,
)
from tests.cluster.mixed.system import NAMES, STORES

pytestmark = pytest.mark.takes_long

ONE_OF_EACH = ("etcd", "cache", "store1")
UNTIL_HEALED = {"at_s": 0, "for_s": 3600}
DELAY_MS = 200

COVERED: set[str] = set()


def covers(*names: str) -> Callable:
    """Declare the scheduled faults and the methods, such as "Node.kill", that a test checks."""
    COVERED.update(names)
    return lambda test: test


class Healed(Exception):
    """Ends a nemesis block at once, which heals its faults."""


@contextmanager
def playing(cluster: Cluster, *faults: scheduled.ScheduledFault, **keywords: object) -> Iterator[None]:
    """Keep scheduled faults active for the duration of a block."""
    schedule = Schedule(nodes=NAMES, faults=faults, for_s=0)
    with suppress(Healed), cluster.nemesis(schedule=schedule, **keywords) as nemesis:
        is_settled = lambda: len(nemesis._active) == len(faults) or not nemesis.is_active  # noqa: E731
        cluster.wait("the faults to start", is_settled, bool, WITHIN_S)
        assert nemesis.problem is None
        yield
        raise Healed
    assert nemesis.problem is None


def down(cluster: Cluster) -> set[str]:
    return {
        node.name for node in cluster.nodes if not responds(node, WITHIN_S if node.is_running else SILENCE_S)
    }


@pytest.fixture
def disks(mode: Mode) -> None:
    if not mode.has_disks:
        pytest.skip("this user cannot mount a disk for these nodes")


# ---- processes ----


@covers("kill", "Node.kill", "Node.restart")
@pytest.mark.parametrize("name", ONE_OF_EACH)
def test_a_kill_ends_the_server(mixed: Cluster, name: str) -> None:
    with playing(mixed, scheduled.Kill(node=name, **UNTIL_HEALED)):
        assert down(mixed) == {name}
        assert not reaches(mixed["store2"], name)


@covers("pause", "Node.pause", "Node.resume")
@pytest.mark.parametrize("name", ONE_OF_EACH)
def test_a_pause_stops_the_server(mixed: Cluster, name: str) -> None:
    with playing(mixed, scheduled.Pause(node=name, **UNTIL_HEALED)):
        assert is_silent(mixed[name])
        assert down(mixed) == {name}


@covers("upgrade", "Node.terminate")
@pytest.mark.parametrize("name", ONE_OF_EACH)
def test_an_upgrade_replaces_the_program_of_one_node(mixed: Cluster, name: str) -> None:
    old = mixed[name].program
    new = replace(old, runs=replace(old.runs, env={**old.runs.env, "VERSION": "2"}))
    with playing(mixed, scheduled.Upgrade(node=name, **UNTIL_HEALED), upgrade_to={name: new}):
        assert down(mixed) == {name}
    assert [node.name for node in mixed.nodes if node.program is new] == [name]
    if name in STORES:
        mixed.wait_until(lambda: mixed[name].api.get("/version").json(), "2", within_s=WITHIN_S)


@covers("clock", "Node.clock")
@pytest.mark.parametrize("name", ONE_OF_EACH)
def test_a_skew_moves_only_the_clock_of_its_node(mixed: Cluster, name: str) -> None:
    def hours_ahead() -> int:
        return round((clock_s(mixed[name]) - clock_s(mixed["store2"])) / 3600)

    with playing(mixed, scheduled.Clock(node=name, wrong="+1h", **UNTIL_HEALED)):
        assert hours_ahead() == 1
    assert hours_ahead() == 0


@covers("join", "Cluster.add_node", "Cluster.remove_node")
def test_the_members_cannot_change(mixed: Cluster) -> None:
    for change in (
        mixed.add_node,
        lambda: mixed.remove_node("cache"),
        lambda: mixed.nemesis(faults=["join"]),
    ):
        with pytest.raises(Unsupported):
            change()


# ---- disks ----


@covers("power", "Node.lose_power", "DiskControl.lose_power")
@pytest.mark.usefixtures("disks")
@pytest.mark.parametrize("name", ONE_OF_EACH)
def test_a_power_loss_ends_the_server(mixed: Cluster, name: str) -> None:
    with playing(mixed, scheduled.Power(node=name, **UNTIL_HEALED)):
        assert down(mixed) == {name}


@covers("all-power", "Cluster.lose_power", "DiskControl.sync")
@pytest.mark.usefixtures("disks")
def test_a_power_loss_of_all_nodes_keeps_only_what_was_synced(mixed: Cluster) -> None:
    store = mixed["store3"]
    ask(store, "/write/kept")
    store.disk.sync()
    ask(store, "/write/lost")
    with playing(mixed, scheduled.AllPower(**UNTIL_HEALED)):
        assert down(mixed) == set(NAMES)
    mixed.wait_ready(within_s=WITHIN_S)
    assert (ask(store, "/read/kept"), ask(store, "/read/lost")) == (b"data".hex(), "")


@covers("Cluster.crash_points")
@pytest.mark.usefixtures("disks")
def test_a_crash_point_takes_the_files_back_until_the_loop_ends(mixed: Cluster) -> None:
    store = mixed["store3"]
    with mixed.crash_points(budget_real_s=0) as points:
        ask(store, "/write/recorded")
    ask(store, "/write/later")
    for _ in points:
        mixed.wait_ready(within_s=WITHIN_S)
        assert ask(store, "/read/later") == ""
    assert ask(store, "/read/later") == b"data".hex()


@covers("rot", "DiskControl.flip_bits", "DiskControl.try_flip_bit", "DiskControl.restore_bits")
@covers("DiskControl.truncate")
@pytest.mark.usefixtures("disks")
def test_corruption_changes_what_a_node_reads(mixed: Cluster) -> None:
    store = mixed["store3"]

    def content_after_restart(change: Callable[[], object]) -> str:
        store.kill()
        change()
        store.restart()
        return ask(store, "/read/rotting")

    ask(store, "/write/rotting/sync")
    with playing(mixed, scheduled.Rot(node="store3", files="**/rotting", **UNTIL_HEALED)):
        assert down(mixed) == {"store3"}
    assert ask(store, "/read/rotting") not in ("", b"data".hex())
    assert content_after_restart(store.disk.restore_bits) == b"data".hex()
    assert content_after_restart(lambda: store.disk.truncate("**/rotting", 2)) == b"da".hex()


DISK_ERRORS = {"full": errno.ENOSPC, "fsync": errno.EIO}


@covers("disk", "DiskControl.full", "DiskControl.fail", *(f"disk {kind}" for kind in DISK_ERRORS))
@pytest.mark.usefixtures("disks")
@pytest.mark.parametrize("kind", DISK_ERRORS)
def test_a_failing_disk_fails_only_the_writes_of_its_node(mixed: Cluster, kind: DiskFaultKind) -> None:
    with playing(mixed, scheduled.Disk(node="store1", trouble=kind, **UNTIL_HEALED)):
        assert [ask(mixed[name], f"/write/{kind}/sync") for name in STORES] == [DISK_ERRORS[kind], 0, 0]
    assert ask(mixed["store1"], "/write/healed/sync") == 0


@covers("DiskControl.slow", "disk slow")
@pytest.mark.usefixtures("disks")
@pytest.mark.parametrize("name", ONE_OF_EACH)
def test_a_slow_disk_delays_syncs(mixed: Cluster, name: str) -> None:
    with playing(mixed, scheduled.Disk(node=name, trouble="slow", ms=DELAY_MS, **UNTIL_HEALED)):
        assert sync_real_s(mixed[name]) >= DELAY_MS / 1000 * mixed.time_scale


# ---- the network ----


@covers("partition", "Cluster.partition")
@pytest.mark.parametrize("name", ONE_OF_EACH)
def test_a_partition_applies_to_the_nodes_but_not_to_the_test(mixed: Cluster, name: str) -> None:
    with playing(mixed, scheduled.Partition(sides=((name,), ("others",)), **UNTIL_HEALED)):
        assert is_cut_off(mixed, name)
        assert down(mixed) == set()


@covers("Cluster.isolate", "Cluster.grudge", "Cluster.heal")
def test_direct_cuts_last_until_they_are_healed(mixed: Cluster) -> None:
    mixed.isolate("cache")
    mixed.grudge(groups(["etcd"], ["store2"]))
    assert is_cut_off(mixed, "cache")
    assert is_cut_off(mixed, "etcd")
    mixed.heal()


def loses_requests(cluster: Cluster) -> bool:
    return is_cut_off(cluster, "cache")


def delivers(cluster: Cluster, size: int = 10_000) -> bool:
    return ask(cluster["store2"], f"/download/{size}") == size


def delays(cluster: Cluster, size: int = 1) -> bool:
    began = time.monotonic()
    return delivers(cluster, size) and time.monotonic() - began >= DELAY_MS / 1000 * cluster.time_scale


def silences_open_connections(cluster: Cluster) -> bool:
    return not ask(cluster["store2"], f"/reuse/{SILENCE_S}") and delivers(cluster)


CUTS: dict[str, Callable[[Cluster], bool]] = {
    **dict.fromkeys(["blackhole", "drop", "hold", "refuse", "reset"], loses_requests),
    **dict.fromkeys(["lose_requests", "lose_replies", "loss(100)", "cut_after(1)"], loses_requests),
    **dict.fromkeys([f"slow({DELAY_MS})", f"slow_close({DELAY_MS})", f"slice(1,{DELAY_MS * 200})"], delays),
    "rate(50)": partial(delays, size=30_000),
    "half_open": silences_open_connections,
    **dict.fromkeys(["duplicate(100)", "reorder(50)"], delivers),  # TCP hides these from the nodes.
}
"""For each kind of cut from store2 to the cache, a check of its effect."""


@covers("one-way", "Cluster.cut", *(f"cut {cut.partition('(')[0]}" for cut in CUTS))
@pytest.mark.parametrize("cut", CUTS)
def test_each_kind_of_cut_works_or_is_refused(mixed: Cluster, mode: Mode, cut: str) -> None:
    if cut.partition("(")[0] not in kinds_between_nodes(netns=mode.has_namespaces):
        with pytest.raises((Unsupported, ValueError)):
            mixed.cut("store2", "cache", cut)
        return
    assert ask(mixed["store2"], "/connect")
    with playing(mixed, scheduled.OneWay(source="store2", target="cache", cut=cut, **UNTIL_HEALED)):
        assert CUTS[cut](mixed)
        assert reaches(mixed["store3"], "cache")


# ---- generated schedules ----

GENERATED = {
    **dict.fromkeys(["partition", "bridge", "slow", "flaky", "isolate-leader"], "partition"),
    **dict.fromkeys(["kill", "all-kill", "kill-often", "kill-leader", "rot"], "kill"),
    **dict.fromkeys(["pause", "pause-leader"], "pause"),
    **dict.fromkeys(["power", "all-power"], "power"),
    **{kind: kind for kind in ("one-way", "disk", "clock")},
}
"""For each kind that a nemesis can generate, a kind of fault that the cluster must then have had."""


@pytest.mark.parametrize("kind", GENERATED)
def test_the_nemesis_injects_each_kind(mixed: Cluster, request: pytest.FixtureRequest, kind: str) -> None:
    if kind in MIXES["storage"]:
        request.getfixturevalue("disks")
    earlier = len(mixed.nemesis.done().faults)
    with mixed.nemesis(faults=[kind], for_s=0.4, dwell_s=0.3, seed=1):
        pass
    assert GENERATED[kind] in {
        fault.kind.removeprefix("all-") for fault in mixed.nemesis.done().faults[earlier:]
    }
    if kind in MIXES["leader"]:
        assert {start.roles["leader"] for start in BLOCKS.starts[0]} == {("store1",)}


# ---- roles ----


@covers(*(f"role {role}" for role in ("leader", "follower", "others")))
def test_roles_follow_the_leader_of_the_stores(mixed: Cluster) -> None:
    ask(mixed["store1"], "/role/follows/2")
    ask(mixed["store3"], "/role/leads/2")
    mixed.wait_until(mixed.leader, mixed["store3"], within_s=WITHIN_S)  # A container's log arrives late.
    mixed.wait_until(lambda: mixed.leader(among=["store1"]), None, within_s=WITHIN_S)
    with playing(mixed, scheduled.Partition(sides=(("leader",), ("others",)), **UNTIL_HEALED)):
        assert [name for name in NAMES[:-1] if reaches(mixed["store3"], name, SILENCE_S)] == []
    faults = scheduled.Pause(node="leader", **UNTIL_HEALED), scheduled.Kill(node="follower", **UNTIL_HEALED)
    with playing(mixed, *faults):
        assert down(mixed) == {"store3", "store1"}
        assert mixed.leader() is None  # etcd still leads, but it is no successor.
    ask(mixed["store3"], "/role/follows/1")


@covers("Cluster.fail_over")
def test_a_failover_kills_the_leader_of_the_stores_and_takes_no_other_program_for_its_successor(
    mixed: Cluster,
) -> None:
    leader = mixed.wait_leader(within_s=WITHIN_S)
    with pytest.raises(ConditionNotMet, match="among store"):  # The stores hold no election.
        mixed.fail_over(within_s=0.1)
    assert down(mixed) == {leader.name}
    leader.restart()


@covers("switchover", "Cluster.restore", "Cluster.drill")
def test_a_switchover_stops_only_the_leader_of_the_stores_and_restore_starts_it_again(mixed: Cluster) -> None:
    leader = mixed.wait_leader(within_s=WITHIN_S)
    with pytest.raises(Unsupported, match="drill"):  # None of the programs is a whole system.
        mixed.drill("switchover", print)
    with pytest.raises(ConditionNotMet, match="among store"):  # The stores hold no election.
        mixed.fail_over(by="switchover", within_s=0.1)
    assert down(mixed) == {leader.name}
    mixed.restore()
    assert down(mixed) == set()


# ---- triggers ----

ACTIONS: dict[str, tuple[tuple, Callable[[Cluster], bool]]] = {
    "kill": ((), lambda cluster: not responds(cluster["cache"])),
    "pause": ((), lambda cluster: is_silent(cluster["cache"])),
    "isolate": ((), lambda cluster: is_cut_off(cluster, "cache")),
    "partition": ((["cache"], ["store2"]), lambda cluster: is_cut_off(cluster, "cache")),
    "cut": (("store2", "cache"), lambda cluster: is_cut_off(cluster, "cache")),
}
"""For each action, its arguments, and a check that it has hit the cache."""


@covers("Cluster.on_log", *(f"Trigger.{action}" for action in ACTIONS))
@pytest.mark.parametrize("action", ACTIONS)
def test_a_log_line_triggers_each_action(mixed: Cluster, action: str) -> None:
    arguments, has_hit = ACTIONS[action]
    with getattr(mixed.on_log("DB saved"), action)(*arguments) as fault:
        make_the_cache_log(mixed)
        fault.wait(within_s=WITHIN_S)
        assert has_hit(mixed)


@covers("on-log")
@pytest.mark.parametrize("action", get_args(LogAction))
def test_a_scheduled_log_line_triggers_each_action(mixed: Cluster, action: LogAction) -> None:
    with playing(mixed, scheduled.OnLog(pattern="DB saved", action=action, **UNTIL_HEALED)):
        make_the_cache_log(mixed)
        mixed.wait_until(lambda: BLOCKS.starts[0][0].node, "cache", within_s=WITHIN_S)
        assert ACTIONS[action][1](mixed)


@covers("Cluster.on_message")
@pytest.mark.parametrize("action", ACTIONS)
def test_a_message_triggers_each_action(mixed: Cluster, mode: Mode, action: str) -> None:
    if not mode.has_namespaces:
        with pytest.raises(Unsupported, match="netns"):
            mixed.on_message("PING")
        return
    arguments, has_hit = ACTIONS[action]
    with getattr(mixed.on_message("PING"), action)(*arguments) as fault:
        mixed.wait_until(
            lambda: reaches(mixed["store2"], "cache", 1) or fault.has_started, True, within_s=WITHIN_S
        )
        assert fault.node == "cache"
        assert has_hit(mixed)


def make_the_cache_log(cluster: Cluster) -> None:
    with socket.create_connection((cluster["cache"].host, cluster["cache"].port)) as connection:
        connection.sendall(b"PING\r\nSAVE\r\n")
        connection.shutdown(socket.SHUT_WR)
        cluster["cache"].log.wait_for("DB saved")


# ---- waits ----


@pytest.mark.slow
@covers(*(f"Cluster.{name}" for name in ("wait", "wait_until", "until", "run_for", "wait_ready", "views")))
@covers("Cluster.leader", "Cluster.wait_leader")
def test_the_general_waits_see_every_program(mixed: Cluster) -> None:
    assert set(mixed.wait_ready(within_s=WITHIN_S)) == set(mixed.views()) == set(NAMES)
    assert asyncio.run(mixed.until(lambda: down(mixed), set(), within_s=WITHIN_S)) == set()
    began = time.monotonic()
    mixed.run_for(0.1)
    assert time.monotonic() - began >= 0.1 * mixed.time_scale
    with playing(mixed, scheduled.Kill(node="cache", **UNTIL_HEALED)):
        for wait in (
            mixed.wait_ready,
            lambda within_s: mixed.wait_until(lambda: down(mixed), set(), within_s=within_s),
        ):
            with pytest.raises(ConditionNotMet, match="cache"):
                wait(within_s=0.1)


@pytest.mark.slow
@covers("Cluster.wait_converged", "Cluster.wait_members")
def test_only_nodes_of_one_program_are_compared(mixed: Cluster, mode: Mode) -> None:
    if mode.has_containers:  # A compose file cannot say where a node reports its data.
        for wait in (mixed.wait_converged, mixed.wait_members):
            with pytest.raises(Unsupported):
                wait(within_s=WITHIN_S)
        return
    ask(mixed["store1"], "/remember/tea")
    with pytest.raises(ConditionNotMet):
        mixed.wait_converged(within_s=0.1)
    with pytest.raises(ConditionNotMet):
        mixed.wait_ready(within_s=0.1)
    mixed.wait_ready(within_s=WITHIN_S, converged=False)
    ask(mixed["store1"], "/forget")
    mixed.wait_converged(within_s=WITHIN_S)
    with mixed.isolate("store3", "refuse"):
        mixed.wait_members({"store1": STORES[:2], "store3": STORES[2:]}, within_s=WITHIN_S)
    mixed.wait_members(within_s=WITHIN_S)


@covers("Cluster.check_alive", "Cluster.check_alive_now")
def test_the_exit_of_a_server_behind_a_script_ends_a_wait(mixed: Cluster) -> None:
    cache = mixed["cache"]
    with socket.create_connection((cache.host, cache.port)) as connection:
        connection.sendall(b"SHUTDOWN NOSAVE\r\n")
        with pytest.raises(NodeDied, match="cache"):
            mixed.run_for(WITHIN_S)
    mixed.check_alive_now()
    cache.restart()


# ---- nothing hides a crash, and nothing depends on an entered host ----

STOPS_AND_STARTS: dict[str, Callable[[Cluster, Node], object]] = {
    "kill": lambda _, node: node.kill(),
    "terminate": lambda _, node: node.terminate(),
    "restart": lambda _, node: node.restart(),
    "wipe": lambda _, node: node.restart(wipe=True),
    "upgrade": lambda _, node: node.restart(program=replace(node.program, name="new")),
    "lose_power": lambda _, node: node.lose_power(),
    "lose all power": lambda cluster, _: cluster.lose_power(),
}


def crash_the_cache(cluster: Cluster) -> None:
    """Make the server exit, and wait for that without letting the cluster look at the node."""
    cache = cluster["cache"]
    with socket.create_connection((cache.host, cache.port)) as connection:
        connection.sendall(b"SHUTDOWN NOSAVE\r\n")
        cache.process.wait(WITHIN_S)


@pytest.mark.parametrize("call", STOPS_AND_STARTS)
def test_no_call_hides_an_earlier_crash(mixed: Cluster, request: pytest.FixtureRequest, call: str) -> None:
    if "power" in call:
        request.getfixturevalue("disks")
    crash_the_cache(mixed)
    STOPS_AND_STARTS[call](mixed, mixed["cache"])
    for node in mixed.nodes:
        if not node.is_running:
            node.restart()
    with pytest.raises(NodeDied, match="cache"):
        mixed.check_alive()


@pytest.mark.parametrize("call", ["pause", "resume"])
def test_pausing_or_resuming_a_crashed_node_fails(mixed: Cluster, call: str) -> None:
    crash_the_cache(mixed)
    with pytest.raises(CuthealError):
        getattr(mixed["cache"], call)()
    with pytest.raises(NodeDied, match="cache"):
        mixed.check_alive()
    mixed["cache"].restart()


@covers("Cluster.expect_crash")
def test_an_expected_crash_is_no_error(mixed: Cluster) -> None:
    with mixed.expect_crash("cache", within_s=WITHIN_S) as exits:
        crash_the_cache(mixed)
    assert [end.status for end in exits] == [1]
    mixed["cache"].restart()


def is_ready(view: object) -> bool:
    return getattr(view, "ready", False)


OBSERVATIONS: dict[str, Callable[[Cluster], object]] = {
    "Node.api": lambda cluster: cluster["etcd"].api.get("/version").ok,
    "Node.view": lambda cluster: all(node.view().ready for node in cluster.nodes),
    "Node.view_or_reason": lambda cluster: all(is_ready(node.view_or_reason()) for node in cluster.nodes),
    "Node.restart": lambda cluster: cluster["cache"].restart() or cluster.wait_ready(within_s=WITHIN_S),
    "Cluster.views": lambda cluster: all(map(is_ready, cluster.views().values())),
    "Cluster.describe": lambda cluster: "not ready" not in cluster.describe().text(),
    "Cluster.leader": lambda cluster: cluster.leader(among=STORES) is cluster["store1"],
    "Cluster.wait_leader": lambda cluster: cluster.wait_leader(within_s=WITHIN_S, among=STORES),
    "Cluster.wait_ready": lambda cluster: cluster.wait_ready(within_s=WITHIN_S),
    "Cluster.wait_members": lambda cluster: cluster.wait_members(within_s=WITHIN_S) is None,
    "Cluster.wait_converged": lambda cluster: cluster.wait_converged(within_s=WITHIN_S),
}


@pytest.mark.parametrize("name", OBSERVATIONS)
def test_each_observation_is_the_same_inside_a_host(mixed: Cluster, mode: Mode, name: str) -> None:
    if not mode.has_namespaces:
        with pytest.raises(Unsupported):
            mixed.host("app")
        return
    with mixed.host("app").enter(), mixed.isolate("app", "refuse"):
        assert not responds(mixed["store1"])
        if mode.has_containers and name in ("Cluster.wait_members", "Cluster.wait_converged"):
            with pytest.raises(Unsupported):
                OBSERVATIONS[name](mixed)
        else:
            assert OBSERVATIONS[name](mixed)


# ---- completeness ----

NOT_FAULTS = {
    "Cluster": "check check_replication record service_owned_by capture messages stall_warning close "
    "host describe agent probe_links",
    "Node": "port_of view view_or_reason raft_or_reason has_logged close",
    "DiskControl": "counts forget inject begin_to_lose_power delays_suspended",
}
"""The public methods that neither inject a fault nor wait, or that only cutheal calls."""


def test_the_contract_is_complete() -> None:
    required = set(scheduled.STORED_FORMS)
    required |= {f"cut {kind}" for kind in CutKind} | {f"role {role}" for role in ROLES}
    required |= {f"disk {kind}" for kind in get_args(DiskFaultKind)}
    for owner in (Cluster, Node, DiskControl, Trigger):
        exempt = NOT_FAULTS.get(owner.__name__, "").split()
        functions = {name: value for name, value in vars(owner).items() if inspect.isfunction(value)}
        # Released names are aliases, which are defined elsewhere.
        methods = [
            name for name, value in functions.items() if value.__qualname__ == f"{owner.__name__}.{name}"
        ]
        required |= {f"{owner.__name__}.{name}" for name in methods if name[0] != "_" and name not in exempt}
    assert required == COVERED
    assert set(FAULTS) == {*GENERATED, "join"}
