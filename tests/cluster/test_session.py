"""The resources that clusters share, their replacement when they die, and the absence of leaks."""

import socket
import threading
from contextlib import closing, suppress
from pathlib import Path

import psutil
import pytest

from cutheal import ExternalProgram, Nodecore
from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.faults import PROXY_BACKEND_REPLACED
from cutheal.harness.cluster.session import Session, SessionOptions
from cutheal.harness.cluster.waiting.waits import ConditionNotMet, NodeDied
from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.processes import LauncherDied
from cutheal.harness.network.proxies.verification.matrix import Evidence, RoundTrip, StepOutcome
from cutheal.harness.network.proxies.verification.targets import TargetNotAnswering
from cutheal.harness.programs.forms import Function
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.variant import SLOTS_PER_NODE
from cutheal.harness.resolver.clusters import resolve
from tests.integration.registrations import lasting

pytestmark = pytest.mark.usefixtures("warm_launchers")


PROBED = 'path="/cutheal/probe"'
"""This appears in a node's metrics once a probe has reached it."""

SILENT = RoundTrip(StepOutcome.OK, StepOutcome.SILENT, StepOutcome.SILENT)
WHOLE = RoundTrip(StepOutcome.OK, StepOutcome.OK, StepOutcome.OK)

CYCLES_MAX = 200
"""Enough cuts and heals for the buffers of an unread stream to fill up."""


def test_concurrent_clusters_are_independent(session: Session) -> None:
    first = session.cluster(resolve(), owner="first")
    second = session.cluster(resolve(), owner="second")
    first.nodes[0].api.register("orders", lasting(1))
    with first.isolate(first.nodes[2]):
        assert second.links.describe_cut_links() == ()
        assert [node.api.instances("orders") for node in second.nodes] == [[], [], []]
    first.close()
    second.wait_converged(within_s=20)
    second.close()
    assert session.leaks() == []


@pytest.mark.requirement("R17")
def test_links_are_not_probed_at_start_if_the_nodes_have_reached_each_other(session: Session) -> None:
    """A cut is still verified by probes, on both a used connection and a new one."""
    cluster = session.cluster(resolve(), owner="test")
    s1, s2, s3 = cluster.nodes
    assert [PROBED in node.api.metrics() for node in cluster.nodes] == [False, False, False]
    with cluster.isolate(s3):
        assert PROBED in s3.api.metrics()
        found = cluster.links.matrix().reading(s1.name, s3.name)
        assert (found.evidence, found.new, found.existing) == (Evidence.PROBE, SILENT, SILENT)
        assert cluster.links.matrix().reading(s1.name, s2.name).new == WHOLE


def test_links_are_probed_at_start_if_the_nodes_do_not_vouch_for_them(session: Session) -> None:
    cluster = session.cluster(resolve(program=Nodecore(calls_all_it_sees=False)), owner="test")
    assert [PROBED in node.api.metrics() for node in cluster.nodes] == [True, True, True]


def test_a_cluster_holds_slots_for_all_of_its_nodes_until_it_is_closed(session: Session) -> None:
    def free_slots() -> int:
        with session._slots.take(session.slots_capacity, owner="counter") as taken:
            return taken

    with closing(session.cluster(resolve(nodes=3), owner="test")):
        assert free_slots() == session.slots_capacity - 3 * SLOTS_PER_NODE
    assert free_slots() == session.slots_capacity


def test_proxy_created_by_the_test_is_kept_and_is_not_a_leak(session: Session) -> None:
    cluster = session.cluster(resolve(nodes=1), owner="test")
    cluster.toxiproxy.create(name="mine", listen="127.0.0.1:0", upstream=cluster.nodes[0].address)
    cluster.close()
    assert session.leaks() == []
    assert "mine" in session.link_server.proxies()


def test_nothing_is_left_after_close(tmp_path: Path) -> None:
    session = Session(
        SessionOptions(directory=tmp_path / "run" / "worker", run_directory=tmp_path / "run", seed=7)
    )
    cluster = session.cluster(resolve(), owner="test")
    cluster.agent("C1", ["orders"])
    cluster.nodes[1].pause()
    pids = [endpoint.pid for endpoint in (*cluster.nodes, *cluster.agents)]
    assert all(psutil.pid_exists(pid) for pid in pids)
    session.close()
    assert [pid for pid in pids if psutil.pid_exists(pid)] == []
    assert list(tmp_path.iterdir()) == []


def test_dead_launcher_is_reported_and_replaced(session: Session) -> None:
    cluster = session.cluster(resolve(), owner="test")
    psutil.Process(cluster.nodes[0].pid).parent().kill()  # type: ignore[union-attr]
    with pytest.raises((LauncherDied, NodeDied, ConditionNotMet)):
        cluster.nodes[0].restart()
    message = session.revive()
    assert "killed by SIGKILL" in message
    assert "s1" in message
    replacement = session.cluster(resolve(), owner="test")
    replacement.wait_converged(within_s=20)
    replacement.close()
    cluster.close()
    assert session.revive() is None


def test_dead_proxy_backend_is_replaced_and_its_links_restored(session: Session) -> None:
    cluster = session.cluster(resolve(), owner="test")
    fault = cluster.isolate(cluster.nodes[2])
    launcher = psutil.Process(cluster.nodes[0].pid).parent()
    name = session.link_backend.name
    next(process for process in launcher.children(recursive=True) if process.name().startswith(name)).kill()
    message = session.revive()
    assert "was killed by SIGKILL; it was replaced and the links of 1 cluster(s) restored" in message
    cluster.links.verify()
    assert len(cluster.links.describe_cut_links()) == 4
    fault.heal()
    cluster.wait_converged(within_s=60)
    cluster.close()


@pytest.mark.parametrize("session", ["toxiproxy"], indirect=True)
def test_hung_proxy_backend_is_replaced_and_recorded_as_a_fault(session: Session) -> None:
    """Toxiproxy 2.12 hangs on a cut or heal of a link whose client has stopped reading."""
    program = ExternalProgram(Function(stream))
    cluster = session.cluster(resolve(nodes=2, program=program), owner="test")
    (listen, *_) = (link.listen for link in cluster.links.links if link.target == "s1")
    with socket.create_connection(socket_address(listen)), cluster.record() as recording:
        while PROXY_BACKEND_REPLACED not in [fault.description for fault in cluster.faults]:
            assert len(cluster.faults) < CYCLES_MAX
            cluster.cut("s1", "s2", cut="slow(1)").heal()
    assert PROXY_BACKEND_REPLACED in [fault.description for fault in recording.history().faults]
    assert session.revive() is None
    cluster.links.verify()


def stream(node: NodePlan) -> None:
    with socket.create_server(socket_address(node.listen_address)) as listener:
        while True:
            connection, _ = listener.accept()
            threading.Thread(target=_send_forever, args=[connection], daemon=True).start()


def _send_forever(connection: socket.socket) -> None:
    with connection, suppress(OSError):
        while True:
            connection.sendall(bytes(65536))


def test_failure_to_restore_one_cluster_does_not_block_the_others(
    session: Session, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(_api: object) -> None:
        raise TargetNotAnswering("s1")

    first, second = (session.cluster(resolve(nodes=2), owner="test") for _ in range(2))
    monkeypatch.setattr(first.links, "restore", refuse)
    (backend,) = session._backends.running.values()
    backend.process.kill()
    backend.process.wait(5)
    with pytest.raises(TargetNotAnswering, match="s1"):
        session.revive()
    second.links.verify()


def test_stalls_are_measured_only_while_a_cluster_is_open(session: Session) -> None:
    def is_seen_to_stall() -> bool:
        with session._canary._lock:
            # A real stall that is in progress must not count, because the next line erases it.
            before = sum(stall.late_real_s for stall in session._canary._stalls)
            session._canary._due_at = monotonic() - 5  # as if it had not run since
        return session.stalled_s_since(0) - before >= 5

    for _ in range(2):
        with closing(session.cluster(resolve(nodes=1), owner="test")):
            assert is_seen_to_stall()
        assert not is_seen_to_stall()
