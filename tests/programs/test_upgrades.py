"""`node.restart(program=...)` starts another version on the same data directory and address."""

import sys
from dataclasses import replace
from pathlib import Path

import pytest

from cutheal import (
    Command,
    ConditionNotMet,
    Container,
    ExternalProgram,
    HttpClient,
    ProcessDied,
    ProgramError,
    Wsgi,
)
from cutheal.harness.report.headline import headline
from cutheal.harness.report.run_record import record_of
from tests.programs.versions import NEW, OLD, STRICT, make_app, running_versions, store

PID_SERVER = [sys.executable, str(Path(__file__).with_name("pid_server.py")), "{port}"]


@pytest.mark.cluster(program=OLD, nodes=2)
def test_the_new_version_has_the_data_and_the_address_of_the_old_one(cluster):
    s1, s2 = cluster.nodes
    s1.api.post("/", "kept")
    address = s1.address
    s1.restart(program=NEW)
    assert (s1.address, s1.api.get("/").text) == (address, "kept")
    assert (s1.program, s2.program) == (NEW, OLD)
    with cluster.isolate(s1):  # The cut is verified against the new process.
        s1.restart()
    cluster.wait_until(lambda: running_versions(cluster), ["2", "1"], within_s=60)
    s1.restart(program=OLD)
    assert running_versions(cluster) == ["1", "1"]


@pytest.mark.cluster(program=OLD, nodes=1)
def test_node_api_comes_from_the_new_program(cluster):
    class NewClient(HttpClient):
        pass

    cluster["s1"].restart(program=store("2", connect=lambda node: NewClient(f"http://{node.address}")))
    assert isinstance(cluster["s1"].api, NewClient)


@pytest.mark.cluster(program=OLD, nodes=1)
def test_a_version_that_rejects_the_old_data_can_be_rolled_back_or_wiped(cluster):
    (s1,) = cluster.nodes
    s1.api.post("/", "kept")
    with pytest.raises(ProcessDied):
        s1.restart(program=STRICT)
    s1.restart(program=OLD)
    assert s1.api.get("/").text == "kept"
    s1.restart(program=STRICT, wipe=True)
    assert running_versions(cluster) == ["strict"]


@pytest.mark.parametrize(
    ("program", "named"),
    [
        (Command(PID_SERVER), "ExternalProgram"),
        (ExternalProgram(Command(["no-such-server", "{port}"])), "no-such-server"),
        (ExternalProgram(Command(PID_SERVER, netns=True)), "netns=False"),
        (ExternalProgram(Command(PID_SERVER, port=4222)), "4222"),
        (ExternalProgram(Command([*PID_SERVER, "{listen[gossip]}"])), "gossip"),
        (ExternalProgram(Command([*PID_SERVER, "{peer_port}"])), "{peer_port}"),
        (ExternalProgram(Command([*PID_SERVER, "{config[missing]}"])), "missing"),
        (ExternalProgram(Command(PID_SERVER), lacks=["pause"]), "paused"),
        (ExternalProgram(Wsgi(make_app)), "advertised"),
        (ExternalProgram(Container("redis:7")), "Container"),
    ],
)
def test_an_incompatible_program_is_rejected_before_the_node_is_stopped(pid_cluster, program, named):
    (s1,) = pid_cluster.nodes
    pid = s1.pid
    with pytest.raises(ProgramError) as rejected:
        s1.restart(program=program)
    (line,) = str(rejected.value).splitlines()
    assert named in line
    assert int(s1.api.get("/").text) == pid
    assert not pid_cluster.faults


@pytest.fixture(scope="module")
def pid_cluster(cluster_factory_module):
    return cluster_factory_module(program=ExternalProgram(Command(PID_SERVER), boot_real_s=60), nodes=1)


@pytest.mark.cluster(nodes={"a1": OLD, "a2": OLD, "b1": STRICT, "b2": STRICT})
def test_nodes_are_compared_within_the_group_in_which_they_started(cluster):
    a1, a2, *_ = cluster.nodes
    a1.restart(program=NEW)
    a1.api.post("/", "only in group a")
    with pytest.raises(ConditionNotMet):
        cluster.wait_converged(within_s=0.2)
    a2.api.post("/", "only in group a")
    cluster.wait_converged(within_s=20)


@pytest.mark.cluster(program=OLD, nodes=1)
def test_a_cluster_is_not_reused_even_after_a_rollback(cluster):
    assert not cluster.parts.deployment.reuse_obstacles()
    cluster["s1"].restart(program=NEW)
    cluster["s1"].restart(program=OLD)
    assert cluster.parts.deployment.reuse_obstacles()


@pytest.mark.cluster(program=OLD)
def test_the_history_and_the_headline_record_upgrades(cluster):
    s1, s2, s3 = cluster.nodes
    with cluster.record() as recording:
        s1.restart(program=NEW)
        s2.restart(program=NEW)
        s2.restart(program=NEW)  # This is an ordinary restart.
        s3.restart(program=replace(NEW, name=OLD.name))
    upgrades = [fault.facts for fault in recording.history().faults if fault.facts.kind == "upgrade"]
    assert [(facts.nodes, facts.detail) for facts in upgrades] == [
        (("s1",), "store 2"),
        (("s2",), "store 2"),
        (("s3",), "another variant of store 1"),
    ]
    record = record_of([("", cluster)], test="test_upgrade", error="E   KeyError: 'k'", command="")
    assert headline(record).endswith(
        "; s1 and s2 had been upgraded to store 2, and s3 had been restarted with another variant of store 1"
    )


@pytest.mark.cluster(program=replace(OLD, version="store 1.0"), nodes=2)
def test_a_restart_with_the_same_version_is_not_called_an_upgrade(cluster):
    s1, s2 = cluster.nodes
    s1.restart(program=replace(s1.program, timeout_s=2))
    s2.restart(program=replace(s2.program, version="store 1.1"))
    labels = [fault.description for fault in cluster.faults if fault.facts.kind == "upgrade"]
    record = record_of([("", cluster)], test="test_upgrade", error="E   KeyError: 'k'", command="")
    for same, other in (labels, headline(record).split("; ")[-1].split(", and ")):
        assert ("upgrade" in same, "store 1.0" in same) == (False, True)
        assert ("upgrade" in other, "store 1.1" in other) == (True, True)
