"""Each group of nodes that elects a leader has its own, and a call that could mean several says so."""

import shlex
from dataclasses import replace

import pytest

from cutheal import (
    Cluster,
    Command,
    Container,
    ExternalProgram,
    FaultNotApplied,
    LogLine,
    Schedule,
    Unsupported,
)
from cutheal.fixtures.cluster_tests.clusters import ClusterFactory
from cutheal.harness.cluster.leaders.roles import CommandRoles
from cutheal.harness.cluster.nemesis.nemesis import BLOCKS
from cutheal.harness.cluster.nemesis.run_request import ALL_KINDS, RunRequest
from cutheal.harness.faults.catalog import KillNode
from cutheal.harness.faults.schedule import Fault, Kill, Pause
from cutheal.harness.interactive.queries import describe_leader
from cutheal.harness.interactive.session_roles import SessionRoles
from cutheal.harness.plan.elections import Voter, election_groups
from cutheal.harness.resolver.nodes import resolve_node
from cutheal.harness.search.role_form import role_form

BRIEFLY = {"at_s": 0, "for_s": 0.1}


def logging(line: str) -> ExternalProgram:
    """Return a program that logs one line, and then whatever the test appends to its file `lines`."""
    script = f"touch lines; echo {shlex.quote(line)}; echo started; exec tail -s 0.02 -f lines"
    return ExternalProgram(Command(["sh", "-c", script], netns=True), ready=LogLine("started"))


ETCD_LEADER = logging("raft INFO: 47adbba283880786 became leader at term 9")
ETCD_FOLLOWER = logging("raft INFO: 8e9e05c52164694d became follower at term 9")
APPLICATION = {"web": logging("listening"), "a1": logging("leads term 1"), "a2": logging("follows in term 1")}
ETCD = {"etcd1": ETCD_FOLLOWER, "etcd2": ETCD_LEADER, "etcd3": ETCD_FOLLOWER}


def play(cluster: Cluster, *faults: Fault, nodes: tuple[str, ...] = ()) -> Schedule:
    schedule = Schedule(nodes=nodes or tuple(node.name for node in cluster.nodes), faults=faults, for_s=0)
    with cluster.nemesis(schedule=schedule):
        return schedule


@pytest.mark.cluster(nodes={"etcd": ETCD_LEADER} | APPLICATION)
def test_a_single_etcd_is_neither_the_leader_nor_its_successor(cluster: Cluster) -> None:
    assert cluster.wait_leader(within_s=60).name == "a1"
    with cluster.nemesis(faults=["kill-leader"], for_s=0.3, dwell_s=0.2):
        pass
    assert [str(fault) for fault in cluster.nemesis.done().faults] == ["kill a1"]
    cluster["a1"].kill()
    assert cluster.leader() is None
    assert cluster.leader(among=["etcd"]) is cluster["etcd"]


@pytest.mark.cluster(nodes=ETCD | APPLICATION)
def test_a_call_that_could_mean_two_groups_names_them_and_the_argument(cluster: Cluster) -> None:
    for call in (
        cluster.leader,
        lambda: cluster.wait_leader(within_s=60),
        lambda: cluster.wait_leader(within_s=60, among=["etcd2", "a2"]),
        lambda: cluster.topology.minority(leader=True),
    ):
        with pytest.raises(Unsupported, match=r"etcd2.*a2.*among="):
            call()
    with pytest.raises(FaultNotApplied, match=r"etcd2.*a2.*nodes="):
        play(cluster, Kill(node="leader", **BRIEFLY))
    with pytest.raises(FaultNotApplied, match=r"etcd2.*a2"):
        CommandRoles(cluster.parts).resolve(KillNode(node="leader"))
    assert cluster.nemesis.done().faults == ()
    assert [group["node"] for group in describe_leader(SessionRoles(cluster))["groups"]] == ["etcd2", "a1"]
    play(cluster, Pause(node="web", **BRIEFLY))  # A fault that names no role is not ambiguous.


@pytest.mark.cluster(nodes=ETCD | APPLICATION)
def test_among_and_the_nodes_of_a_schedule_choose_the_group(cluster: Cluster) -> None:
    assert cluster.leader(among=list(ETCD)) is cluster["etcd2"]
    assert cluster.wait_leader(within_s=60, among=list(APPLICATION)) is cluster["a1"]
    assert {*cluster.topology.minority(leader=True, among=list(ETCD)).edges} == {
        edge for other in ("etcd1", "etcd3") for edge in (("etcd2", other), (other, "etcd2"))
    }
    play(
        cluster, Pause(node="leader", **BRIEFLY), Pause(node="follower", **BRIEFLY), nodes=tuple(APPLICATION)
    )
    assert [str(fault) for fault in cluster.nemesis.done().faults] == ["pause a1", "pause a2"]


@pytest.mark.cluster(nodes=APPLICATION)
def test_minimize_gives_no_role_to_a_node_outside_the_group(cluster: Cluster) -> None:
    schedule = play(cluster, Pause(node="web", **BRIEFLY), Pause(node="a2", **BRIEFLY))
    assert list(map(str, role_form(schedule, BLOCKS.starts[0]).faults)) == ["pause web", "pause follower"]


def test_a_declared_leader_takes_precedence_over_the_logs_of_others(cluster_factory: ClusterFactory) -> None:
    declared = replace(logging("up"), connect=lambda plan: plan.name, leader=lambda name: name == "pg2")
    cluster = cluster_factory(nodes=ETCD | {"pg1": declared, "pg2": declared})
    assert cluster.leader() is cluster["pg2"]
    assert cluster.leader(among=list(ETCD)) is cluster["etcd2"]


@pytest.mark.parametrize("request_of_search", [{"aim_at_leader": "if-declared"}, {"faults": ALL_KINDS}])
def test_a_search_does_not_aim_at_one_of_two_leaders(
    cluster_factory: ClusterFactory, request_of_search: dict
) -> None:
    first, second = (replace(logging(word), leader=lambda _: False) for word in ("lock", "store"))
    cluster = cluster_factory(nodes={"lock1": first, "lock2": first, "store1": second, "store2": second})
    BLOCKS.reset(RunRequest(**request_of_search))
    kinds = cluster.nemesis(faults=["kill"]).plan.faults
    BLOCKS.reset()  # The block is not meant to be played.
    assert "kill" in kinds
    assert "kill-leader" not in kinds


@pytest.mark.cluster(nodes={"etcd": ETCD_LEADER} | dict.fromkeys(["a1", "a2"], logging("booting")))
def test_a_fault_at_etcd_before_the_application_logged_a_role_fails_the_block(cluster: Cluster) -> None:
    schedule = Schedule(nodes=("etcd", "a1", "a2"), faults=(Pause(node="leader", **BRIEFLY),), for_s=0)

    def elect_the_application(node) -> None:
        if node.is_running:  # The fault is over, and the nemesis is still waiting for this call.
            (cluster["a1"].data_dir / "lines").write_text("leads term 1\n")
            cluster["a1"].log.wait_for("leads")

    cluster["etcd"].watchers.append(elect_the_application)
    with pytest.raises(FaultNotApplied, match=r"etcd.*nodes="), cluster.nemesis(schedule=schedule):
        pass


def voter(name: str, command: str, **keywords: object) -> Voter:
    is_image = ":" in command
    runs = Container(command, [name]) if is_image else Command(command.split())
    spec = replace(resolve_node(name, ExternalProgram(runs)), family=name if is_image else command)
    return Voter(spec=spec, **({"has_led": True} | keywords))


@pytest.mark.parametrize(
    ("voters", "expected"),
    [
        (
            [voter("primary", "db --primary"), voter("left", "db --replica"), voter("right", "db --replica")],
            "primary left right",
        ),
        ([voter("alpha", "alpha:1"), voter("beta", "beta:1"), voter("gamma", "gamma:1")], "alpha beta gamma"),
        ([voter(f"s{n}", f"db-v{n // 2}") for n in range(4)], "s0 s1 s2 s3"),
        (
            [voter("zk1", "zk"), voter("zk2", "zk"), *(voter(f"o{n}", "o", has_led=False) for n in (1, 2))],
            "zk1 zk2 o1 o2",
        ),
        (
            [voter(name, "mongo:7") for name in ("cfg-1", "shard-1", "cfg-2", "shard-2")],
            "cfg-1 cfg-2 | shard-1 shard-2",
        ),
        ([voter("lock", "python lock.py"), *(voter(f"s{n}", "python s.py") for n in (1, 2))], "lock | s1 s2"),
        ([voter("n1", "sh run", system="etcd"), voter("n2", "sh run", system="Patroni")], "n1 | n2"),
    ],
    ids=["primary", "images", "versions", "observers", "two sets", "two scripts", "two systems"],
)
def test_nodes_are_separated_only_where_there_are_two_elections(voters: list[Voter], expected: str) -> None:
    assert " | ".join(map(" ".join, election_groups(voters))) == expected
