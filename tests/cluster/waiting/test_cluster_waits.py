"""What the waits of a real cluster report when they time out."""

from collections.abc import Callable
from datetime import UTC, datetime

import pytest
from freezegun import freeze_time

from cutheal import Cluster, ConditionNotMet, ExternalProgram, NodePlan, Wsgi
from tests.messages import says
from tests.programs.never_ready import match_timeout


def test_wait_converged_reports_which_nodes_it_queried(cluster: Cluster) -> None:
    s1, s2, s3 = cluster.nodes
    assert cluster.wait_converged(within_s=60) == cluster.nodes
    s2.pause()
    cluster.wait_members({s1: [s1, s3], s3: [s1, s3]}, within_s=60)
    assert cluster.wait_converged(within_s=60) == [s1, s3]
    with cluster.cut(s1, s3):
        cluster.wait_members({s3: [s3]}, within_s=60)
        with pytest.raises(ConditionNotMet) as failure:
            cluster.wait_converged(within_s=0)
    assert any(says(line, "compared", "s1", "s3", "not compared", "s2", "paused") for line in lines(failure))
    s1.pause()
    s3.pause()
    for wait in (cluster.wait_converged, cluster.wait_members):  # With no node to query, nothing agrees.
        with pytest.raises(ConditionNotMet):
            wait(within_s=0)


def make_shop(node: NodePlan) -> Callable[..., list[bytes]]:
    """Return an application that never becomes ready."""
    print("the price list of", node.name, "is locked")

    def shop(_environ: object, start_response: Callable[..., object]) -> list[bytes]:
        start_response("200 OK", [])
        return [b"0 prices"]

    return shop


def test_a_node_that_is_never_ready_is_reported_with_its_check_and_log(
    cluster_factory: Callable[..., Cluster],
) -> None:
    def start(boot_real_s: float) -> None:
        shop = ExternalProgram(
            Wsgi(make_shop), ready=lambda api: int(api.get("/").text.split()[0]), boot_real_s=boot_real_s
        )
        cluster_factory(program=shop, nodes=1)

    def has_check_and_log(error: str) -> bool:
        expected = [("test_cluster_waits.py", "returned", "0"), ("price list", "s1")]
        return all(any(says(line, *words) for line in error.splitlines()) for words in expected)

    assert match_timeout(start, has_check_and_log)


def lines(failure: pytest.ExceptionInfo[ConditionNotMet]) -> list[str]:
    return str(failure.value).splitlines()


def test_cuts_and_waits_work_under_a_frozen_clock(cluster: Cluster) -> None:
    s1, *_ = cluster.nodes
    with freeze_time("2024-02-29"):
        with cluster.isolate(s1):
            pass
        cluster.wait_converged(within_s=60)
        with pytest.raises(ConditionNotMet) as ended:
            cluster.wait_until(lambda: datetime.now(UTC).day, 1, within_s=0)
        assert "29" in str(ended.value), "the user's own calls see what they asked for"
