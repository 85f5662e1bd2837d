"""Misuse of the test API gives a one-line error that points to the calling line of the test."""

import re
from collections.abc import Callable

import pytest

from cutheal.harness.cluster import Cluster
from cutheal.harness.load import Load
from tests.messages import says
from tests.plugin.conftest import InnerRun

MISTAKES = {
    'cluster.agent("shop", services="orders")': ("services", "'orders'"),
    'cluster.agent("shop", subscribes=[s1])': ("subscribes", "s1"),
    'cluster.partition("s1", "s2")': ("partition", "'s1'"),
    "cluster.partition(s1, s2)": ("partition", "s1"),
    "cluster.isolate(s1, cut=None)": ("blackhole", "hold", "None"),
    'cluster.cut(s1, s2, cut="slow(fast)")': ("slow", "ms", "'fast'"),
    'cluster.isolate("s4")': ("s4", "s1"),
    "cluster.wait_until({}, {}, within_s=20)": ("function", "{}"),
    'cluster.wait_until(lambda: 1, 1, within_s="20")': ("within_s", "'20'"),
    'cluster.wait_converged(within_s=float("nan"))': ("within_s", "nan"),
    'cluster.run_for("5")': ("for_s", "'5'"),
    "cluster.wait_converged(within_s=-1)": ("within_s", "-1"),
    "closed.partition([t1], [t2])": ("partition", "closed"),
    'closed.agent("shop", services=["orders"])': ("cluster.agent", "closed"),
    "closed.wait_converged(within_s=20)": ("wait_converged", "closed"),
    'load.run("orders")': ("load.run", "'orders'"),
    "load.run()": ("load.run", "operation"),
    "load.run(len, rate=5)": ("load.run", "rate", "rate_per_real_s"),
    'load.run(len, arrivals="bursts")': ("arrivals", "'bursts'"),
    "load.run(len, clients=True)": ("clients", "True"),
    'load.run(len, clients="4")': ("clients", "'4'"),
    'load.run(len, rate_per_real_s=float("inf"))': ("rate_per_real_s", "inf"),
    'cluster_factory(nodes="3")': ("nodes", "1", "20", "'3'"),
    'cluster_factory(nodes="compose.yaml")': ("Compose", "'compose.yaml'"),
    "cluster_factory(grow_to=2)": ("grow_to", "3", "20", "2"),
    "cluster_factory(grow_to=21)": ("grow_to", "3", "20", "21"),
    'cluster_factory(profile="perfect")': ("profile", "'documented'", "'corrected'"),
    'cluster_factory(time_scale="0.1")': ("time_scale", "0.02", "1", "'0.1'"),
    "cluster_factory(config=3)": ("config", "3"),
    'cluster_factory(program="redis")': ("program", "'redis'"),
}


def test_invalid_call_gives_one_line_at_the_call_site(
    cluster: Cluster, cluster_factory: Callable[..., Cluster], load: Load
) -> None:
    closed = cluster_factory(nodes=2)
    closed.close()
    known = {"cluster": cluster, "cluster_factory": cluster_factory, "closed": closed, "load": load}
    known |= dict(zip(("s1", "s2", "s3", "t1", "t2"), (*cluster.nodes, *closed.nodes), strict=True))
    for call, values in MISTAKES.items():
        with pytest.raises(Exception) as mistake:  # noqa: PT011 - `says` checks the message
            eval(call, known)
        assert says(str(mistake.value), *values), mistake.value
        shown = str(mistake.getrepr(style="short"))
        assert re.findall(r"^(\S+):\d+: in ", shown, re.MULTILINE)[1:] == ["<string>"], shown


def test_scope_mismatch_suggests_the_wider_fixture(fake_run: InnerRun) -> None:
    fixture = """
@pytest.fixture(scope="session")
def shop(cluster): return cluster

def test_shop(shop): pass
"""
    result = fake_run(test=fixture)
    result.assert_outcomes(errors=1)
    result.stdout.fnmatch_lines(["use this fixture instead: *cluster_factory_session(...)"])


def test_cluster_mark_without_the_cluster_fixture_is_reported(fake_run: InnerRun) -> None:
    """The cluster comes from a factory, which takes its own arguments and ignores the mark."""
    test = """
@pytest.fixture
def shop(cluster_factory): return cluster_factory(nodes=1)

@pytest.mark.cluster(nodes=2)
def test_shop(shop): assert len(shop.nodes) == 1
"""
    result = fake_run(test=test)
    result.assert_outcomes(passed=1)
    result.stdout.fnmatch_lines(
        ["cutheal: * `cluster` mark *: 1, first *::test_shop: * cluster_factory(...)*"]
    )


def test_timeout_keyword_stays_a_query_parameter_and_is_pointed_out_once(inner: InnerRun) -> None:
    result = inner(
        "--cutheal-nodes=1",
        test="""
        from cutheal import Unreachable

        @pytest.mark.parametrize("number", [1, 2])
        def test_keyword(cluster, number):
            assert cluster.nodes[0].api.get("/cutheal/state", timeout=1).url.endswith("?timeout=1")

        def test_real_timeout(cluster):
            [node] = cluster.nodes
            node.api.call("GET", "/cutheal/state", {"timeout": 1})
            node.pause()
            with pytest.raises(Unreachable, match="timeout=0.125"):
                node.api.call("GET", "/cutheal/state", {}, timeout_real_s=0.125)
            node.resume()
        """,
    )
    result.assert_outcomes(passed=3)
    [hint] = [line for line in result.outlines if "timeout_real_s=" in line]
    assert ": 2, first test_inner.py::test_keyword[1]" in hint
