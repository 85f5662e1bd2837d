"""`cluster.leader()`, and faults and commands that name a role, on a store that really elects its leader."""

import sys
from dataclasses import replace
from itertools import count, pairwise
from threading import Event
from typing import Any

import pytest

from cutheal import (
    Cluster,
    Command,
    ConditionNotMet,
    ExternalProgram,
    FaultNotApplied,
    Node,
    ProgramError,
    Schedule,
    Unsupported,
)
from cutheal.fixtures.cluster_tests.clusters import ClusterFactory
from cutheal.harness.cluster.leaders import leader_finder
from cutheal.harness.cluster.leaders.roles import CommandRoles, RoleNotResolved
from cutheal.harness.cluster.nemesis import fault_targets
from cutheal.harness.cluster.nemesis.nemesis import BLOCKS
from cutheal.harness.cluster.reuse.reset import ClusterReset
from cutheal.harness.faults.catalog import KillNode, PartitionNodes, PauseNode
from cutheal.harness.faults.commands import Restart, Resume
from cutheal.harness.faults.operation import ClusterCommand
from cutheal.harness.faults.schedule import Fault, Kill, Partition, Pause
from cutheal.harness.machine.logs.logs import Mark
from tests.search.examples.elected import LOGS_ITS_ROLE, NAMES_THE_LEADER, REPORTS_ITS_ROLE

QUIET = {"quiet": True}

LEADER_SOURCES: dict[str, dict[str, Any]] = {
    "logs": {"program": LOGS_ITS_ROLE},
    "a predicate": {"program": REPORTS_ITS_ROLE, "config": QUIET},
    "a name": {"program": NAMES_THE_LEADER, "config": QUIET},
}

ISOLATED_LEADER = (("leader",), ("others",))


def play(cluster: Cluster, *faults: Fault) -> None:
    nodes = tuple(node.name for node in cluster.nodes)
    with cluster.nemesis(schedule=Schedule(nodes=nodes, faults=faults, for_s=0)):
        pass


@pytest.mark.slow
@pytest.mark.parametrize("source", LEADER_SOURCES)
def test_the_successor_wins_over_a_deposed_leader_that_still_claims_to_lead(
    cluster_factory: ClusterFactory, source: str
) -> None:
    cluster = cluster_factory(**LEADER_SOURCES[source])

    def isolate_the_leader() -> Node:
        cluster.heal()
        leader = cluster.wait_leader(within_s=60)
        cluster.isolate(leader)
        return leader

    # On a busy machine, another election can come just before the cut.
    deposed = cluster.wait_until(isolate_the_leader, lambda node: node.api.get("/leads").json(), within_s=60)
    cluster.wait_until(cluster.leader, lambda node: node not in (None, deposed), within_s=60)
    assert deposed.api.get("/leads").json()
    assert cluster.wait_leader(within_s=60, among=[deposed]) is deposed
    cluster.heal()


@pytest.mark.slow
@pytest.mark.parametrize("source", LEADER_SOURCES)
def test_a_paused_or_dead_node_is_not_the_leader(cluster_factory: ClusterFactory, source: str) -> None:
    cluster = cluster_factory(**LEADER_SOURCES[source])
    paused = cluster.wait_leader(within_s=60)
    paused.pause()
    killed = cluster.wait_leader(within_s=60)
    killed.kill()
    with pytest.raises(ConditionNotMet, match=f"{paused.name}: paused"):
        cluster.wait_leader(within_s=0.1)
    assert cluster.leader() is None


@pytest.mark.cluster(program=LOGS_ITS_ROLE)
def test_a_restarted_node_does_not_lead_because_its_predecessor_logged_so(cluster: Cluster) -> None:
    leader = cluster.wait_leader(within_s=60)
    for node in cluster.nodes:
        node.kill()
    leader.restart()
    assert cluster.leader() is None


@pytest.mark.cluster(program=LOGS_ITS_ROLE, config=QUIET, nodes=1)
def test_silent_logs_are_not_taken_to_mean_that_there_is_no_leader(cluster: Cluster) -> None:
    with pytest.raises(Unsupported, match="leader="):
        cluster.leader()
    with pytest.raises(Unsupported, match="leader="):
        cluster.wait_leader(within_s=0.1)


@pytest.mark.cluster(program=replace(LOGS_ITS_ROLE, leader=lambda _api: {"role": "master"}), nodes=1)
def test_a_result_that_is_neither_a_truth_value_nor_a_name_is_rejected(cluster: Cluster) -> None:
    with pytest.raises(ProgramError, match="master"):
        cluster.leader()


@pytest.mark.cluster(program=replace(LOGS_ITS_ROLE, leader=lambda _api: "follower"), nodes=1)
def test_a_string_that_names_no_node_is_not_a_claim_to_lead(cluster: Cluster) -> None:
    with pytest.raises(ConditionNotMet, match="'follower'"):
        cluster.wait_leader(within_s=0.1)


@pytest.mark.cluster(program=REPORTS_ITS_ROLE, nodes=5)
def test_each_fault_waits_for_the_leader_of_its_moment_and_restarts_the_node_that_it_killed(
    cluster: Cluster,
) -> None:
    play(cluster, Kill(node="leader", at_s=0, for_s=4), Kill(node="leader", at_s=0.1, for_s=0.1))
    [(first, second)] = BLOCKS.starts
    assert first.roles == {"leader": (first.leader,)}
    assert second.roles == {"leader": (second.leader,)}
    killed = [fault.nodes for fault in cluster.nemesis.done().faults]
    assert killed == [{first.leader}, {second.leader}]
    assert all(node.is_running for node in cluster.nodes)


@pytest.mark.cluster(program=LOGS_ITS_ROLE)
def test_faults_that_start_together_see_the_same_leader(cluster: Cluster) -> None:
    play(
        cluster,
        Kill(node="leader", at_s=0, for_s=1),
        Pause(node="follower", at_s=0, for_s=1),
        Partition(sides=ISOLATED_LEADER, at_s=0, for_s=1),
    )
    [(kill, pause, partition)] = BLOCKS.starts
    assert kill.leader == pause.leader == partition.leader
    assert pause.roles["follower"] != kill.roles["leader"]
    [cut] = cluster.faults
    assert cut.facts.sides == ((kill.leader,), tuple(sorted({"s1", "s2", "s3"} - {kill.leader})))


def test_faults_that_start_together_keep_their_order_if_an_election_ends_between_them(
    cluster_factory: ClusterFactory,
) -> None:
    queries = count()
    program = replace(LOGS_ITS_ROLE, leader=lambda _api: "s1" if next(queries) >= 2 else None)
    cluster = cluster_factory(program=program, nodes=2)
    play(cluster, Kill(node="leader", at_s=0, for_s=0.1), Pause(node="follower", at_s=0, for_s=0.1))
    assert [start.roles for start in BLOCKS.starts[0]] == [{"leader": ("s1",)}, {"follower": ("s2",)}]


@pytest.mark.cluster(program=LOGS_ITS_ROLE, nodes=1)
def test_a_named_fault_waits_while_a_role_holds_its_node(cluster: Cluster) -> None:
    cluster.wait_leader(within_s=60)
    play(cluster, Kill(node="leader", at_s=0, for_s=1), Pause(node="s1", at_s=0.5, for_s=0.1))
    kill, pause = cluster.nemesis.done().faults
    assert (kill.kind, pause.kind) == ("kill", "pause")
    assert pause.at_s >= kill.end_s


@pytest.mark.parametrize(("role", "config"), [("leader", QUIET), ("follower", {})])
def test_a_role_that_no_node_has_fails_the_block(
    cluster_factory: ClusterFactory, monkeypatch: pytest.MonkeyPatch, role: str, config: dict[str, bool]
) -> None:
    monkeypatch.setattr(fault_targets, "ROLE_WITHIN_S", 0.2)
    monkeypatch.setattr(fault_targets, "ROLE_WITHIN_MIN_REAL_S", 0.2)
    cluster = cluster_factory(program=LOGS_ITS_ROLE, config=config, nodes=1)
    cluster.wait_until(lambda: cluster["s1"].api.get("/leads").json(), True, within_s=60)
    with pytest.raises(FaultNotApplied, match=f"kill {role}"):
        play(cluster, Kill(node=role, at_s=0, for_s=1))


def test_a_node_that_never_responds_to_the_query_does_not_block_the_nemesis(
    cluster_factory: ClusterFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(leader_finder, "QUERY_WITHIN_REAL_S", 0.5)
    is_over = Event()
    program = replace(LOGS_ITS_ROLE, leader=lambda api: api.get("/leads").json() or not is_over.wait())
    try:
        play(cluster_factory(program=program, nodes=2), Pause(node="follower", at_s=0, for_s=0.1))
    finally:
        is_over.set()
    [[start]] = BLOCKS.starts
    assert {start.leader, *start.roles["follower"]} == {"s1", "s2"}


@pytest.mark.cluster(program=replace(LOGS_ITS_ROLE, leader=lambda _api: {}["role"]), nodes=1)
def test_a_bug_in_the_leader_function_fails_the_block(cluster: Cluster) -> None:
    with pytest.raises(KeyError, match="role"):
        play(cluster, Kill(node="leader", at_s=0, for_s=1))


@pytest.mark.cluster(nodes=1)
def test_leader_faults_are_refused_at_once_for_nodecore_without_raft(cluster: Cluster) -> None:
    with pytest.raises(Unsupported, match="cp=True"):
        cluster.nemesis(faults=["leader"])
    with pytest.raises(Unsupported, match="cp=True"):
        play(cluster, Kill(node="leader", at_s=0, for_s=1))


@pytest.mark.cluster(cp=True)
def test_leader_kinds_hit_the_raft_leader_of_nodecore(cluster: Cluster) -> None:
    with cluster.nemesis(faults=["pause-leader"], for_s=5, dwell_s=3):
        pass
    [[start]] = BLOCKS.starts
    assert [str(fault) for fault in cluster.nemesis.done().faults] == [f"pause {start.leader}"]


def test_a_node_with_the_name_of_a_role_is_that_node(cluster_factory: ClusterFactory) -> None:
    cluster = cluster_factory(nodes=dict.fromkeys(["leader", "follower"], LOGS_ITS_ROLE))
    play(cluster, Pause(node="leader", at_s=0, for_s=0.1))
    assert [str(fault) for fault in cluster.nemesis.done().faults] == ["pause leader"]


@pytest.mark.cluster(program=LOGS_ITS_ROLE)
def test_restart_and_resume_of_a_role_undo_the_command_that_stopped_it(cluster: Cluster) -> None:
    roles = CommandRoles(cluster.parts)

    def execute(command: ClusterCommand) -> dict[str, tuple[str, ...]]:
        resolved, assignment = roles.resolve(command)
        resolved.call.on(cluster)
        return assignment

    killed = execute(KillNode(node="leader"))
    paused = execute(PauseNode(node="leader"))
    assert killed != paused
    assert execute(Resume(node="leader")) == paused
    assert execute(Restart(node="leader")) == killed
    assert all(node.is_running for node in cluster.nodes)
    with pytest.raises(RoleNotResolved):
        execute(Resume(node="leader"))
    sides = execute(PartitionNodes(sides=(("leader", "follower"), ("others",))))
    assert sorted(name for [name] in sides.values()) == ["s1", "s2", "s3"]


def test_only_a_partition_can_name_the_others() -> None:
    with pytest.raises(ValueError, match="others"):
        Schedule(nodes=("s1", "s2"), faults=(Kill(node="others", at_s=0, for_s=1),), for_s=1)


def test_leader_kinds_leave_no_majority_if_asked() -> None:
    nodes = ["s1", "s2", "s3", "s4", "s5"]
    schedule = Schedule.generate(seed=1, nodes=nodes, for_s=10, faults=["kill-leader"], quorum=False)
    assert list(map(str, schedule.faults)) == ["kill follower", "kill follower", "kill leader"]


@pytest.mark.parametrize("seed", range(20))
def test_leader_faults_leave_a_small_cluster_a_majority_and_time_to_recover(seed: int) -> None:
    schedule = Schedule.generate(seed=seed, nodes=["s1", "s2", "s3"], for_s=60, faults=["leader"], dwell_s=3)
    for fault, following in pairwise(schedule.faults):
        assert round(fault.end_s - following.at_s, 1) <= 0.1  # Times are rounded to tenths.
    last = schedule.faults[-1]
    assert last.for_s == 3 or last.end_s <= 58.6


STATELESS_LEADER = ExternalProgram(
    Command(
        [
            "sh",
            "-c",
            'echo leads term 1; exec "$0" -m http.server -b {host} {port} >/dev/null 2>&1',
            sys.executable,
        ]
    ),
    reset=lambda _api: None,
    digest=lambda _api: "",
)


@pytest.mark.cluster(program=STATELESS_LEADER, nodes=1)
def test_the_leader_is_still_known_after_a_reset_has_truncated_the_logs(cluster: Cluster) -> None:
    reset = ClusterReset(cluster.parts.deployment, cluster.wait_ready(within_s=60), cluster.parts.keys)
    reset._log_marks = {"s1": Mark(0)}  # As if the node had been ready before it was elected.
    [node] = cluster.nodes
    node.log.wait_for("leads term")
    assert reset.prepare_for_reuse(None) is None
    assert node.log.lines() == []
    assert cluster.leader() is node
