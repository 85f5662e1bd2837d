"""`nodes=` aims the nemesis, its mark and a search at some nodes of a cluster of different programs."""

import json
import sys
from dataclasses import replace

import pytest

from cutheal import Cluster, Command, ExternalProgram, FaultNotApplied
from cutheal.harness import cli
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.harness.cluster.nemesis import fault_targets
from tests.fixtures.conftest import InnerRun


def server(role: str) -> ExternalProgram:
    argv = [sys.executable, "-m", "http.server", "--bind", "{host}", "{port}"]
    return ExternalProgram(Command(argv, env={"ROLE": role}), boot_real_s=60)


NODES = {"db": server("db"), "w1": server("worker"), "w2": server("worker")}

PROJECT = """
import sys
from cutheal import Command, ExternalProgram

def server(role):
    argv = [sys.executable, "-m", "http.server", "--bind", "{host}", "{port}"]
    return ExternalProgram(Command(argv, env={"ROLE": role}), boot_real_s=60)

pytestmark = pytest.mark.cluster(nodes={"db": server("db"), "w1": server("worker"), "w2": server("worker")})

def hit(cluster):
    return {name for fault in cluster.nemesis.done().faults for name in fault.nodes}

@pytest.mark.nemesis(faults=["kill"], nodes=["w2"], for_s=4, dwell_s=1)
def test_marked(cluster):
    assert cluster.wait_until(lambda: hit(cluster), bool, within_s=600) == {"w2"}

def test_searched(cluster):
    with cluster.nemesis(faults=["pause"], nodes=["db"], for_s=4, dwell_s=1):
        pass
    assert hit(cluster) <= {"w1"}
"""


@pytest.mark.slow
@pytest.mark.cluster(nodes=NODES)
def test_default_faults_kill_and_pause_only_the_chosen_nodes(cluster: Cluster) -> None:
    database_pid = cluster["db"].pid
    with cluster.nemesis(nodes=["w1", cluster["w2"]], for_s=12, dwell_s=1, seed=1):
        pass
    done = cluster.nemesis.done().faults
    assert {fault.kind for fault in done} == {"kill", "pause"}
    assert {name for fault in done for name in fault.nodes} == {"w1", "w2"}
    assert cluster["db"].pid == database_pid


@pytest.mark.cluster(nodes=NODES)
def test_nodes_that_the_cluster_lacks_are_refused(cluster: Cluster) -> None:
    for nodes, named in ((["w1", "w3"], "'w3'"), ([], "none"), (2, "2"), ("w", "'w'")):
        with pytest.raises(ValueError, match=f"^nodes: .*db, w1, w2.* {named}$"):
            cluster.nemesis(nodes=nodes)


def elected(leads: bool) -> ExternalProgram:
    return replace(server("member"), leader=lambda _api: leads)


@pytest.mark.cluster(nodes={"m1": elected(True), "m2": elected(False), "web": server("web")})
def test_a_fault_at_the_leader_never_hits_a_node_that_was_not_chosen(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    with cluster.nemesis(faults=["pause-leader"], nodes=["m1", "m2"], for_s=1, dwell_s=1):
        pass
    monkeypatch.setattr(fault_targets, "ROLE_WITHIN_S", 0)
    monkeypatch.setattr(fault_targets, "ROLE_WITHIN_MIN_REAL_S", 0)
    with pytest.raises(FaultNotApplied, match="m1"), cluster.nemesis(faults=["kill-leader"], nodes=["m2"]):
        pass
    assert [str(fault) for fault in cluster.nemesis.done().faults] == ["pause m1"]


def test_the_mark_takes_nodes(inner: InnerRun) -> None:
    inner("-k", "marked", test=PROJECT).assert_outcomes(passed=1)


@pytest.mark.slow
def test_the_nodes_of_a_search_replace_those_of_the_test(
    inner: InnerRun, capsys: pytest.CaptureFixture[str]
) -> None:
    inner.prepare(test=PROJECT)
    argv = ["explore", f"{inner.pytester.path}/test_inner.py::test_searched", "--budget=1s", "-n1"]
    assert cli.main([*argv, "--json", "--nodes=w1"]) == ExitCode.OK
    assert json.loads(capsys.readouterr().out)["faults"]["pause"]
    assert cli.main([*argv, "--nodes=w3"]) == ExitCode.INCONCLUSIVE
    assert "'w3'" in capsys.readouterr().out
