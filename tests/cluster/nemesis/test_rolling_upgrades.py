"""`cluster.nemesis(upgrade_to=...)` upgrades the nodes one at a time, between its other faults."""

import ast
import sys
from itertools import pairwise

import pytest

from cutheal import Command, ExternalProgram, LogLine, ProgramError, Schedule, Unsupported
from cutheal.harness.cluster.nodes import lifecycle
from cutheal.harness.faults.schedule import Upgrade
from cutheal.harness.search.fault_script import FaultScript, Phase, WorkloadSize
from cutheal.harness.search.nemesis_rewriter import NemesisRewriter
from tests.programs.versions import NEW, OLD, STRICT, running_versions

NODES = ("s1", "s2", "s3")
UPGRADE_OF_S1 = Upgrade(node="s1", at_s=0, for_s=0)


@pytest.mark.parametrize("for_s", [0, 1, 7, 60, 600])
def test_a_schedule_upgrades_each_node_once_and_during_no_other_fault(for_s):
    kinds = ["network", "processes", "restarts", "storage", "leader", "clock"]
    for seed in range(50):
        schedule = Schedule.generate(seed=seed, nodes=NODES, for_s=for_s, faults=kinds, upgrades=NODES)
        upgrades = [fault for fault in schedule.faults if isinstance(fault, Upgrade)]
        others = [fault for fault in schedule.faults if fault not in upgrades]
        assert sorted(upgrade.node for upgrade in upgrades) == list(NODES)
        assert len(others) >= 4 or for_s < 60  # Repeated kills do not fit into a shorter period.
        for upgrade in upgrades:
            assert all(fault.end_s <= upgrade.at_s or fault.at_s >= upgrade.end_s for fault in others)
        assert Schedule.from_json(schedule.to_json()) == schedule


@pytest.mark.cluster(program=OLD)
def test_the_nemesis_upgrades_one_node_at_a_time(cluster):
    together = tuple(Upgrade(node=node, at_s=0, for_s=0.1) for node in NODES)
    with cluster.nemesis(schedule=Schedule(nodes=NODES, faults=together, for_s=0.1), upgrade_to=NEW):
        pass
    assert running_versions(cluster) == ["2", "2", "2"]
    applied = cluster.nemesis.done().faults
    assert [fault.kind for fault in applied] == ["upgrade"] * 3
    assert all(earlier.end_s <= later.at_s for earlier, later in pairwise(applied))
    assert {node.conditions[-2][1] for node in cluster.nodes} == {"terminated"}


@pytest.mark.cluster(program=OLD)
def test_other_faults_leave_every_node_on_the_new_version(cluster):
    with cluster.nemesis(seed=1, faults=["kill"], for_s=2, dwell_s=0.2, upgrade_to=NEW):
        pass
    assert running_versions(cluster) == ["2", "2", "2"]
    assert {fault.kind for fault in cluster.nemesis.done().faults} == {"kill", "upgrade"}


@pytest.mark.cluster(nodes={"a": OLD, "b": STRICT})
def test_nodes_with_different_programs_are_upgraded_by_name(cluster):
    for wrong in (NEW, {"c": NEW}, {"a": OLD}, {"a": "2.0"}):
        with pytest.raises(ProgramError):
            cluster.nemesis(upgrade_to=wrong)
    with cluster.nemesis(faults=[], for_s=0.2, upgrade_to={"a": NEW}):
        pass
    assert running_versions(cluster) == ["2", "strict"]
    cluster["b"].restart(program={"b": NEW})
    assert running_versions(cluster) == ["2", "2"]


@pytest.mark.cluster(program=OLD, nodes=1)
def test_a_schedule_with_an_upgrade_needs_the_new_program(cluster):
    schedule = Schedule(nodes=("s1",), faults=(UPGRADE_OF_S1,), for_s=0)
    with pytest.raises(Unsupported, match="upgrade_to"), cluster.nemesis(schedule=schedule):
        pass
    assert cluster["s1"].is_running


@pytest.mark.slow
def test_a_node_that_ignores_sigterm_is_killed(cluster_factory, monkeypatch):
    def stubborn():
        code = "import signal as s; s.signal(s.SIGTERM, s.SIG_IGN); print('up'); s.pause()"
        server = f"import socket; server = socket.create_server(('127.0.0.1', {{port}})); {code}"
        return ExternalProgram(Command([sys.executable, "-c", server]), ready=LogLine("up"), boot_real_s=60)

    cluster, new = cluster_factory(program=stubborn(), nodes=1), stubborn()
    monkeypatch.setattr(lifecycle, "EXIT_REAL_S", 2.0)
    with cluster.nemesis(faults=[], for_s=0, upgrade_to=new):
        pass
    assert cluster["s1"].program is new
    assert cluster["s1"].conditions[-2][1] == "killed"


def test_a_minimized_test_keeps_the_new_program():
    source = "def test(cluster):\n    with cluster.nemesis(for_s=9, upgrade_to=NEW):\n        pass"
    rewriter = NemesisRewriter(source, "test")
    script = FaultScript(
        faults=(UPGRADE_OF_S1,), events=(0, 0), phases=(Phase(),) * 3, workload_size=WorkloadSize()
    )
    statements = [ast.unparse(statement) for statement in rewriter.rewrite(script).body]
    assert statements[:2] == ["cluster['s1'].terminate()", "cluster['s1'].restart(program=NEW)"]
    assert "nemesis(schedule=SCHEDULE, upgrade_to=NEW)" in ast.unparse(rewriter.with_schedule("SCHEDULE"))
