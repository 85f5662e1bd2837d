"""Faults as a test uses them: they are active at once, heal with their block, and never fail silently."""

from collections.abc import Callable
from copy import copy

import pytest

from cutheal import FaultNotApplied
from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.faults.active import ActiveFault
from cutheal.harness.faults.node_links import Channel
from cutheal.harness.nodecore_program.program import Nodecore
from cutheal.harness.programs.protocol import Observed, Unsupported, View
from tests.integration.registrations import register_lasting
from tests.messages import in_order


def codes(cluster: Cluster) -> dict[str, str]:
    """Return the state of each peer link as three letters: o for ok, s for silent, r for refused."""
    return {
        f"{cell.source}-{cell.target}": cell.reading.code
        for cell in cluster.links.matrix()
        if cell.channel is Channel.PEER
    }


def faulty_links(cluster: Cluster) -> list[str]:
    return sorted(name for name, code in codes(cluster).items() if code != "ooo")


def test_block_that_raises_is_healed_and_its_exception_annotated(cluster: Cluster) -> None:
    s1, _, s3 = cluster.nodes
    with pytest.raises(ZeroDivisionError) as failure, cluster.partition([s1], [s3]):
        _ = 1 / len([name for name in faulty_links(cluster) if name not in ("s1-s3", "s3-s1")])
    assert faulty_links(cluster) == []
    (note,) = failure.value.__notes__
    assert note.startswith("raised while partition {s1} | {s3} (blackhole) was active:\ns1 127.0.0.1:")
    assert "links cut: peer-s1-s3: requests lost" in note


def test_links_to_dead_and_paused_nodes_are_verified_through_the_proxy_backend(cluster: Cluster) -> None:
    s1, s2, s3 = cluster.nodes
    s3.kill()
    s2.pause()
    with cluster.isolate(s1):
        now = codes(cluster)
        assert (now["s1-s2"], now["s2-s1"]) == ("(oss)", "oss"), "s1 is not paused"
    s2.resume()
    s3.restart()
    cluster.wait_converged(within_s=60)
    assert faulty_links(cluster) == []


def test_restart_waits_for_the_initial_load_without_fetching_the_data(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With 100,000 instances, each poll would fetch 20 MB, and would time out on a busy node."""
    read_all, read = Nodecore.view, []

    def recording_view(program: Nodecore, node: Observed) -> View:
        read.append(node.plan.name)
        return read_all(program, node)

    s1 = cluster.nodes[0]
    registered = register_lasting(cluster, ["orders"])
    monkeypatch.setattr(Nodecore, "view", recording_view)
    s1.restart()
    assert s1.api.instances("orders") == registered
    assert read == []


def test_invalid_fault_is_rejected_and_cuts_nothing(cluster: Cluster) -> None:
    """Every cluster has an s1, so a node of another cluster must not be matched by its name."""
    s1, s2, _ = cluster.nodes
    with pytest.raises(ValueError, match="s9"):
        cluster.partition(["s1"], ["s9"])
    with pytest.raises(ValueError, match=r"<s1 .*<s1 .*<s2 "):
        cluster.partition([copy(s1)], [s2])
    with pytest.raises(ValueError, match=in_order("blackhole", "hold", "slow(ms, jitter_ms=0)", "sever")):
        cluster.cut(s1, s2, cut="sever")
    with pytest.raises(KeyError, match=in_order("'s7'", "s1, s2, s3")):
        _ = cluster["s7"]
    with pytest.raises(Unsupported, match="disk=True"):
        s1.lose_power()
    assert cluster.links.describe_cut_links() == ()


def test_concurrent_cuts_each_return_their_own_fault(cluster: Cluster) -> None:
    """The second cut happens while the first one is being recorded."""
    s1, s2, s3 = cluster.nodes

    class Recording:
        def begin(self, _fault: ActiveFault) -> None:
            cluster.recordings.clear()
            cluster.cut(s2, s3)

    cluster.recordings.append(Recording())  # type: ignore[arg-type]
    assert cluster.cut(s1, s2).description == "cut s1 -> s2 (blackhole)"
    cluster.heal()


@pytest.mark.parametrize(("stop", "last_step"), [(Node.terminate, "wait"), (Node.pause, "pause")])
def test_stopping_a_node_does_not_fail_a_concurrent_cut_or_look_like_a_crash(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, stop: Callable[[Node], object], last_step: str
) -> None:
    s1, s2, s3 = cluster.nodes
    step = getattr(s3.process, last_step)

    def step_then_cut(*arguments: float) -> object:
        done = step(*arguments)
        with cluster.partition([s1], [s2]):
            assert s3.lifecycle.crashes.take() is None
        return done

    monkeypatch.setattr(s3.process, last_step, step_then_cut)
    stop(s3)


def test_snapshot_includes_a_node_whose_view_raises(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def view() -> None:
        raise KeyError("leader")

    monkeypatch.setattr(cluster.nodes[0], "view_or_reason", view)
    assert cluster.describe().nodes[0].view[0].endswith(": KeyError: 'leader'")


def test_a_grudge_may_be_a_list_of_pairs(cluster):
    with cluster.grudge([("s2", "s3"), [cluster["s1"], "s2"]]) as fault:
        assert list(fault.edges) == [("s1", "s2"), ("s2", "s3")]
    for mistake in ([], ("s1", "s2"), {"s1": ["s2"]}, [["s1", "s2"], ["s3"]], None):
        with pytest.raises(TypeError, match="pairs"):
            cluster.grudge(mistake)


def test_a_heal_that_the_backend_has_not_applied_is_an_error(cluster: Cluster, monkeypatch) -> None:
    cluster.parts.deployment.mark_unreusable("its links stay cut")
    proxies, fault = cluster.links._proxies, cluster.isolate("s3")
    with monkeypatch.context() as patch:
        patch.setattr(proxies, "apply", lambda _stages: proxies.fetch_state())
        with pytest.raises(FaultNotApplied, match="s3"):
            fault.heal()
