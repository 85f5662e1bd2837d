"""A cluster is reused only if it is as good as new, except in a search that accepts shortcuts."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from cutheal import Command, ExternalProgram
from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.reuse import search_reuse
from cutheal.harness.cluster.reuse.modes import ReuseMode
from cutheal.harness.cluster.session import Session
from cutheal.harness.cluster.waiting.waits import NodeDied
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.programs.protocol import Capability
from cutheal.harness.resolver.clusters import resolve
from tests.integration.registrations import lasting, register
from tests.programs.test_counter import COUNTER

pytestmark = pytest.mark.usefixtures("warm_launchers")


SPEC = resolve(nodes=2)


def pids(cluster: Cluster) -> list[int]:
    return [node.pid for node in cluster.nodes]


def kept_cluster(session: Session, use: Callable[[Cluster], None] = lambda _: None) -> Cluster:
    """Return a cluster that was used and then kept.

    On a busy machine the reset may time out. That is correct behavior, so we retry with a new cluster.
    """
    for attempt in range(20):
        cluster = session.cluster(SPEC, owner=f"attempt {attempt}")
        use(cluster)
        if session.reuse.keep(cluster) is None:
            return cluster
    raise AssertionError("no cluster was kept in 20 attempts")


def leave_traces(cluster: Cluster) -> None:
    """Start an agent, inject and heal a cut, and end with a write that is not replicated yet."""
    s1, s2 = cluster.nodes
    agent = cluster.agent("C1", ["orders"])
    cluster.wait_until(lambda: s2.api.instances("orders"), [agent.instance], within_s=60)
    with cluster.isolate(s1):
        pass
    cluster.wait_members(within_s=60)
    register(cluster, s2, cluster.service_owned_by(s2, prefix="unsent"), lasting(1))


def test_reused_cluster_shows_no_trace_of_the_previous_test(session: Session) -> None:
    first = kept_cluster(session, leave_traces)
    used, logs = pids(first), [node.log for node in first.nodes]
    assert session.leaks() == []
    first.close()  # the previous test's object can no longer close it
    lines = [line for log in logs for line in log.path.read_text(encoding="utf-8").splitlines()]
    assert [line for line in lines if "unsent" in line] == []

    phases: list[str] = []
    second = session.cluster(SPEC, owner="second", on_phase_timed=lambda phase, _: phases.append(phase))
    assert second.agents == []
    assert [node.view().data for node in second.nodes] == [{}, {}]
    assert (pids(second) == used) == (phases == ["reuse"])
    second.nodes[0].log.wait_for("event=loaded")
    agent = second.agent("C1", ["payments"])
    second.wait_until(lambda: second.nodes[1].api.instances("payments"), [agent.instance], within_s=60)
    second.close()
    assert session.leaks() == []


def test_lasting_changes_prevent_reuse_and_are_listed(session: Session) -> None:
    cluster = session.cluster(SPEC, owner="first")
    s1, s2 = cluster.nodes
    before = pids(cluster)
    assert cluster.toxiproxy is not None
    with cluster.cut(s1, s2, "hold"):
        pass
    cluster.cut(s2, s1)
    (s1.data_dir / "notes").write_text("mine")
    s2.pause()
    s2.resume()
    reasons = session.reuse.keep(cluster)
    for reason in (
        "a node was killed, paused or restarted, or exited",
        "a link is still cut",
        "the test used the Toxiproxy client directly",
        "what a cut delayed may still arrive",
        "a test wrote into a node's files",
    ):
        assert reason in reasons
    assert session.leaks() == []
    other = session.cluster(SPEC, owner="second")
    assert not set(pids(other)) & set(before)
    other.nodes[0].api.call(
        "PUT", "/nacos/v1/ns/operator/switches", {"entry": "pushEnabled", "value": "false"}
    )
    assert "its switches were changed" in session.reuse.keep(other)


def test_idle_cluster_is_closed_if_it_has_changed_or_has_another_spec(session: Session) -> None:
    cluster = kept_cluster(session)
    plan, used = cluster.nodes[0].plan, pids(cluster)
    late = SPEC.connect(plan)
    late.register("late", lasting(1))
    late.close()
    other = session.cluster(SPEC, owner="second")
    assert not set(pids(other)) & set(used)
    other.close()
    kept_cluster(session)
    bigger = session.cluster(resolve(nodes=3), owner="third")
    assert len(bigger.nodes) == 3
    bigger.close()
    assert session.leaks() == []


def test_node_that_crashed_on_the_last_request_is_reported(session: Session) -> None:
    """The cluster is closed next, so this is the last chance to notice the crash."""
    cluster = session.cluster(SPEC, owner="the test")
    cluster.nodes[1].process.kill()
    wait_for("its end", lambda: cluster.nodes[1].process.exit, bool, 10)
    with pytest.raises(NodeDied, match="s2"):
        session.reuse.keep(cluster)
    assert session.leaks() == []


def test_cp_cluster_is_not_reused(session: Session) -> None:
    """Its Raft log still contains what the test wrote."""
    cluster = session.cluster(resolve(nodes=1, cp=True), owner="me")
    assert cluster.leader() is cluster.nodes[0]
    assert session.reuse.keep(cluster) == "its Raft log cannot be reset"


def test_external_program_is_reusable_only_with_both_reset_and_data() -> None:
    assert Capability.RESET not in COUNTER.capabilities
    assert Capability.RESET in replace(COUNTER, reset="/forget").capabilities
    assert Capability.RESET not in replace(COUNTER, reset="/forget", data=None).capabilities


FILES = ExternalProgram(Command(["python3", "-m", "http.server", "--bind", "{host}", "{port}"]))
"""Serves the files in its data directory."""


def test_search_restarts_a_slow_cluster_on_its_initial_data(
    session: Session, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A cluster to which only `check` writes is kept as it is, and its used keys are remembered."""
    monkeypatch.setattr(search_reuse, "SLOW_START_REAL_S", 0.0)
    session.reuse.mode = ReuseMode.RESTORE_DATA
    spec = resolve(nodes=1, program=FILES)
    first = session.cluster(spec, owner="first")
    (s1,) = first.nodes
    (s1.data_dir / "orders").write_text("1")
    s1.kill()
    assert not first.is_quick
    assert session.reuse.keep(first) is None
    second = session.cluster(spec, owner="second")
    (s1,) = second.nodes
    assert second.is_quick
    assert list(s1.data_dir.iterdir()) == []

    session.reuse.mode = ReuseMode.KEEP_DATA
    (s1.data_dir / "orders").write_text("2")
    assert session.reuse.keep(second) is None
    third = session.cluster(spec, owner="third")
    assert (pids(third), (s1.data_dir / "orders").read_text()) == ([s1.pid], "2")
    assert session.reuse.keep(third) is None
    session.reuse.mode = ReuseMode.RESET
    assert pids(session.cluster(spec, owner="not of a search")) != [s1.pid]
