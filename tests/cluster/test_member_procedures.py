"""`join=` and `leave=`, a cluster of several programs that grows, and the side that a new node takes."""

import sys
from dataclasses import replace

import pytest

from cutheal import Command, ConditionNotMet, ExternalProgram, ProgramError, Unreachable, Wsgi
from cutheal.harness.cluster import member_procedures
from cutheal.harness.faults.schedule import Kill, Schedule
from cutheal.harness.report.run_record import record_of


def make_app(node):
    def app(_environ, start_response):
        start_response("200 OK", [])
        return [node.name.encode()]

    return app


SERVER = ExternalProgram(Wsgi(make_app), boot_real_s=60)


def test_a_procedure_is_repeated_from_its_beginning_and_its_node_is_started_once(cluster_factory):
    steps = []

    def join(node, others):
        steps.append(("before", node in cluster.nodes, [other.name for other in others]))
        if len(steps) == 1:
            raise Unreachable("the leader is busy")
        yield
        steps.append(("after", node.pid))
        return len(steps) > 3

    cluster = cluster_factory(program=replace(SERVER, join=join, leader=lambda _: "s2"), nodes=2)
    new = cluster.add_node()
    before, after = ("before", False, ["s2", "s1"]), ("after", new.pid)
    assert steps == [before, before, after, ("before", True, ["s2", "s1"]), after]
    assert new.api.get("/").text == "s3"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "condition"), [(None, "running"), ("kill", "killed"), ("isolate", "terminated")]
)
def test_leave_gets_a_running_node_only_if_the_others_can_reach_it(cluster_factory, fault, condition):
    seen = []

    def leave(node, _others):
        seen.append(node.condition)
        yield
        seen.append(node.process.is_alive)

    cluster = cluster_factory(program=replace(SERVER, join=print, leave=leave), nodes=3)
    if fault == "kill":
        cluster["s3"].kill()
    elif fault:
        cluster.isolate("s3").is_exempt = True
    cluster.remove_node("s3")
    cluster.heal()
    assert seen == [condition, False]


def test_a_node_may_exit_by_itself_while_it_leaves(cluster_factory):
    def leave(node, _others):
        node.process.kill()
        node.process.wait(60)

    cluster = cluster_factory(program=replace(SERVER, join=print, leave=leave), nodes=2)
    cluster.remove_node("s2")
    cluster.check_alive_now()
    assert cluster.names == ["s1"]


@pytest.mark.parametrize(("is_started", "names"), [(False, ["s1"]), (True, ["s1", "s2"])])
def test_a_node_whose_join_times_out_stays_only_if_it_was_started(
    cluster_factory, monkeypatch, is_started, names
):
    def join(*_):
        if is_started:
            yield
        raise Unreachable("no quorum")

    cluster = cluster_factory(program=replace(SERVER, join=join), nodes=1)
    monkeypatch.setattr(member_procedures, "MIN_WITHIN_REAL_S", 0.5)
    monkeypatch.setattr(member_procedures, "boot_timeout_s", lambda *_: 0)
    with pytest.raises(ConditionNotMet, match="no quorum"):
        cluster.add_node()
    assert [node.name for node in cluster.nodes] == cluster.names == names


@pytest.mark.parametrize("keyword", ["join", "leave"])
def test_a_procedure_has_to_be_a_function(keyword):
    with pytest.raises(ProgramError, match=keyword):
        replace(SERVER, **{keyword: "/members"})


def test_a_cluster_of_several_programs_grows_by_a_copy_of_one(cluster_factory):
    master = replace(SERVER, name="master")
    cluster = cluster_factory(nodes={"master": master, "vol1": SERVER, "vol2": SERVER}, grow_to=5)
    added = [cluster.add_node(), cluster.add_node(like="master")]
    assert [(node.name, node.program) for node in added] == [("vol3", SERVER), ("master2", master)]
    assert [len(node.plan.members) for node in added] == [3, 2]


def test_a_command_line_may_name_a_node_that_has_been_removed(cluster_factory):
    argv = [sys.executable, "-m", "http.server", "--bind", "{host}", "{port}"]
    seeded = ExternalProgram(Command(argv, env_of={"s2": {"SEED": "{links[s1]}"}}), boot_real_s=60)
    cluster = cluster_factory(program=seeded, nodes=2, grow_to=3)
    cluster.remove_node("s1")
    cluster["s2"].restart()
    assert cluster["s2"].plan.links == {}


@pytest.mark.slow
@pytest.mark.parametrize("netns", [False, pytest.param(True, marks=pytest.mark.needs_linux)])
@pytest.mark.parametrize(("like", "cut_off_from"), [(None, {"s3"}), ("s3", {"s1", "s2"})])
def test_a_new_node_takes_one_side_of_an_active_cut(cluster_factory, netns, like, cut_off_from):
    cluster = cluster_factory(program=ExternalProgram(Wsgi(make_app, netns=netns), boot_real_s=60), grow_to=4)
    with cluster.isolate("s3") as cut:
        cut.is_exempt = True
        cluster.add_node(like=like)
        lines = [line for line in cluster.links.describe_cut_links() if "s4" in line]
        assert {name for name in ("s1", "s2", "s3") if any(name in line for line in lines)} == cut_off_from
        cluster.links.verify()
    assert cluster.links.describe_cut_links() == ()


def test_the_record_of_a_run_has_each_change_and_the_kill_of_a_removed_node(cluster_factory):
    cluster = cluster_factory(program=SERVER, nodes=2, grow_to=3)
    cluster["s2"].kill()
    cluster.remove_node("s2")
    cluster.add_node()
    record = record_of([("", cluster)], test="", error="", command="")
    states = {node.name: [span.what for span in node.states] for node in record.nodes}
    assert (states["s2"][-2:], states["s3"]) == (["killed", "removed"], ["running"])
    assert [(span.facts.kind, span.facts.nodes) for span in record.faults] == [("join", ("s3",))]


def test_a_nemesis_leaves_out_the_faults_of_a_node_that_has_been_removed(cluster_factory):
    cluster = cluster_factory(program=SERVER, nodes=3, grow_to=3)
    faults = (
        Kill(node="s3", at_s=0, for_s=1),
        Kill(node="s3", at_s=2, for_s=0.1),
        Kill(node="s1", at_s=2, for_s=0.1),
    )
    with cluster.nemesis(schedule=Schedule(nodes=("s1", "s2", "s3"), faults=faults, for_s=2.5)):
        cluster.wait_until(lambda: cluster["s3"].condition, "killed", within_s=60)
        cluster.remove_node("s3")
    assert [condition for _, condition in cluster["s1"].conditions][-2:] == ["killed", "running"]
