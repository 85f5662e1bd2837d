"""What `wait_converged` reads from real nodes, which of them it compares, and what it reports."""

import json
from dataclasses import dataclass, field, replace
from functools import partial
from unittest.mock import patch

import pytest
import requests

from cutheal import ConditionNotMet, ExternalProgram, HttpOk, Instance, ProgramError, Unsupported, Wsgi
from cutheal.harness.machine.waits import timeout_policy
from cutheal.harness.programs.external import http_client
from tests.cluster.waiting.pages_app import make_app
from tests.observations import take_unchecked

pytestmark = pytest.mark.takes_long


def serve(node, body, path="/data", status=200, location=""):
    node.api.put(path, json=[status, json.dumps(body), location])


class OwnClient(requests.Session):
    def __init__(self, plan):
        super().__init__()
        self.root, self.trust_env = f"http://{plan.address}", False

    def request(self, method, url, **keywords):
        return super().request(method, self.root + url, **keywords)


PAGES = ExternalProgram(Wsgi(make_app), data="/data", ready=HttpOk("/health"))
PRIMARY = replace(PAGES, runs=Wsgi(make_app, env={"ROLE": "primary"}))
READERS = {
    "data-path": {"data": "/data"},
    "data-function": {"data": lambda api: api.get("/data").json()},
    "digest-path": {"digest": "/data"},
    "digest-response": {"digest": lambda api: api.get("/data")},
}


def failure_of(cluster, **keywords):
    """The nodes' data does not change, so a few polls show as much as a whole second of them."""
    with patch.object(timeout_policy, "GRACE_REAL_S", 0.1), pytest.raises(ConditionNotMet) as failure:
        cluster.wait_converged(within_s=0, **keywords)
    return str(failure.value)


@pytest.mark.parametrize("connect", [http_client, OwnClient])
@pytest.mark.parametrize("reader", READERS)
def test_equal_errors_and_redirects_are_not_data(cluster_factory, connect, reader):
    program = ExternalProgram(Wsgi(make_app), connect=connect, no_answer=(OSError,), **READERS[reader])
    cluster = cluster_factory(program=program, nodes=2)
    s1 = cluster["s1"]
    serve(s1, {"only": "here"})
    assert "here" in failure_of(cluster)
    serve(s1, {"of": "the leader"}, "/leader")
    for status in (404, 503, 307):
        for node in cluster.nodes:
            serve(node, {"error": "sorry"}, status=status, location=f"http://{s1.plan.address}/leader")
        assert f"failed: {status}" in failure_of(cluster)


@pytest.mark.parametrize(
    "target", ["/data/", "/v2", "http://localhost:{0.port}/v2", "http://{0.client_address}/v2"]
)
@pytest.mark.cutheal_accept("unchecked-data", reason="a route that has moved looks like a login page")
def test_an_own_client_may_follow_a_redirect_to_the_same_node_and_handle_a_404(cluster_factory, target):
    def read(api):
        return api.get("/data").json() | {"is_present": api.get("/absent").ok}

    cluster = cluster_factory(program=replace(PAGES, connect=OwnClient, data=read, digest="/data"), nodes=2)
    s1 = cluster["s1"]
    for path in ("/data/", "/v2"):
        serve(s1, {}, path)
    serve(s1, None, status=301, location=target.format(s1.plan))
    assert cluster.wait_converged(within_s=0) == cluster.nodes


@pytest.mark.parametrize(("target", "error"), [("/health", ConditionNotMet), ("/data/", ProgramError)])
def test_a_page_that_is_not_json_ends_the_wait_unless_it_is_at_another_path(cluster_factory, target, error):
    cluster = cluster_factory(program=replace(PAGES, connect=OwnClient), nodes=2)
    cluster["s1"].api.put("/data/", json=[200, "<html>busy</html>", ""])
    serve(cluster["s1"], None, status=302, location=target)
    with pytest.raises(error):
        cluster.wait_converged(within_s=0)


@dataclass
class Branch:
    name: str
    parent: Branch | None = None
    children: list[Branch] = field(default_factory=list)


def tree_of_mappings(names):
    root = {"children": []}
    root["children"] += [{"name": name, "parent": root} for name in names]
    return root


def tree_of_objects(names):
    root = Branch("root")
    root.children += [Branch(name, root) for name in names]
    return root


@pytest.mark.parametrize("build", [tree_of_mappings, tree_of_objects])
def test_data_with_a_cycle_converges_only_if_it_is_equal(cluster_factory, build):
    cluster = cluster_factory(
        program=replace(PAGES, data=lambda api: {"tree": build(api.document("/data"))}), nodes=2
    )
    for node in cluster.nodes:
        serve(node, ["left", "right"])
    cluster.wait_converged(within_s=0)
    serve(cluster["s1"], ["left", "middle"])
    assert "middle" in failure_of(cluster)


@pytest.mark.cluster(nodes={"s1": PRIMARY, "s2": PAGES, "s3": PAGES})
def test_a_wait_is_a_gap_if_it_compared_no_two_nodes_or_left_out_a_named_one(cluster):
    s1, s2, s3 = cluster.nodes
    take_warnings = partial(take_unchecked, cluster)
    serve(s1, {"color": "red"})
    assert cluster.wait_converged(within_s=0, nodes=[s2, "s3"]) == [s2, s3]
    assert "s1 has red" in failure_of(cluster, nodes=cluster.nodes)
    assert take_warnings() == []
    cluster.wait_converged(within_s=0)
    assert take_warnings() == [], "s2 and s3 have been compared"
    s3.pause()
    cluster.wait_converged(within_s=0)
    assert ["compared s1" in gap for gap in take_warnings()] == [True, False]
    s3.resume()
    s1.kill()
    cluster.wait_converged(within_s=0, nodes=cluster.nodes)
    (warning,) = take_warnings()
    assert "s1" in warning
    for nodes, error in [([], ValueError), ("s1", TypeError), (s1, TypeError), (["s9"], ValueError)]:
        with pytest.raises(error):
            cluster.wait_converged(within_s=0, nodes=nodes)


@pytest.mark.cluster(nodes={"s1": PRIMARY, "s2": PAGES})
def test_nodes_that_each_have_a_variant_of_one_program_are_compared(cluster):
    assert cluster.wait_converged(within_s=0) == cluster.nodes
    serve(cluster["s1"], {"color": "red"})
    assert "s1 has red" in failure_of(cluster)


@pytest.mark.cluster(
    nodes={"s1": PAGES, "s2": replace(PAGES, data=None, digest="/data"), "s3": replace(PAGES, data=None)}
)
def test_nodes_that_cannot_be_compared_are_refused(cluster):
    for nodes, named in [(None, "nodes="), (["s1", "s2"], "digest="), (["s1", "s3"], "s3")]:
        with pytest.raises(Unsupported, match=named):
            cluster.wait_converged(within_s=0, nodes=nodes)


@pytest.mark.cluster(program=PAGES, nodes=2)
def test_a_failure_names_only_keys_that_were_read_and_differ(cluster):
    for node in cluster.nodes:
        serve(node, {"agreed": 1, "disputed": node.name})
    message = failure_of(cluster)
    assert ("disputed" in message, "agreed" in message) == (True, False)
    serve(cluster["s2"], "broken", "/health", status=500)
    message = failure_of(cluster)
    assert ("disputed" in message, "/health" in message) == (False, True)


def test_data_is_read_only_after_form(cluster_factory):
    def form(_cluster, nodes):
        nodes[0].kill()
        nodes[0].restart()
        for node in nodes:
            serve(node, {"rows": 0}, "/table")

    cluster = cluster_factory(program=replace(PAGES, data="/table", form=form, after=["s1"]), nodes=2)
    assert cluster["s2"].view().data == {"rows": ("0",)}


@pytest.mark.cluster(program=PAGES, nodes=1)
def test_a_missing_route_is_blamed_on_data(cluster):
    serve(cluster["s1"], "unknown", status=404)
    with pytest.raises(ConditionNotMet, match='data="/data"') as failure:
        cluster.wait_ready(within_s=0)
    assert "boot_real_s" not in str(failure.value)


def test_a_route_that_returns_html_is_refused_in_one_line(cluster_factory):
    with pytest.raises(ProgramError, match=r'^data="/health".*JSON.*<html>.*$'):
        cluster_factory(program=replace(PAGES, data="/health"), nodes=1)


def test_a_change_that_is_queued_for_a_dead_node_does_not_delay_the_others(cluster):
    s1, s2, s3 = cluster.nodes
    s3.kill()
    instance = Instance("10.0.0.1", 80, unhealthy_after_s=3600, remove_after_s=3600)
    s1.api.register(cluster.service_owned_by(s1), instance)
    assert cluster.wait_converged(within_s=90) == [s1, s2]
    assert s2.view().data


@pytest.mark.cluster(cp=True)
def test_named_followers_are_compared_up_to_the_log_of_their_leader(cluster):
    leader = cluster.wait_leader(within_s=60)
    followers = [node for node in cluster.nodes if node is not leader]
    assert cluster.wait_converged(within_s=60, nodes=followers) == followers
    assert take_unchecked(cluster) == []


@pytest.mark.cluster(program=PAGES, nodes=2)
@pytest.mark.parametrize(
    ("writes", "has_data", "warns"), [(True, False, True), (True, True, False), (False, False, False)]
)
def test_data_that_stays_empty_in_a_test_that_writes_is_a_gap(cluster, writes, has_data, warns):
    for body in ({"a": 1}, {}) if writes else ():
        for node in cluster.nodes:
            serve(node, body, path="/data" if has_data else "/elsewhere")
        cluster.wait_converged(within_s=0)
    cluster["s1"].api.get("/data")
    cluster.wait_converged(within_s=0)
    assert ["data=" in remark for remark in take_unchecked(cluster)] == [True] * warns


@pytest.mark.cluster(program=PAGES, nodes=2)
@pytest.mark.parametrize(
    "wait", [lambda c: c.wait_until(lambda: 1, 1, within_s=1), lambda c: c.run_for(0.01)]
)
def test_empty_data_after_a_delete_is_no_gap_if_any_wait_came_while_there_was_data(cluster, wait):
    serve(cluster["s1"], {"a": 1})
    wait(cluster)
    for node in cluster.nodes:
        serve(node, {})
    cluster.wait_converged(within_s=0)
    assert take_unchecked(cluster) == []


@pytest.mark.parametrize("reader", READERS)
@pytest.mark.parametrize(("target", "warns"), [("/login", True), ("/changing", True), ("/data/", False)])
def test_data_behind_a_redirect_to_another_path_is_a_gap(cluster_factory, reader, target, warns):
    program = ExternalProgram(Wsgi(make_app), connect=OwnClient, no_answer=(OSError,), **READERS[reader])
    cluster = cluster_factory(program=program, nodes=2)
    for node in cluster.nodes:
        serve(node, {"page": "constant"}, target)
        serve(node, None, status=302, location=f"{target}?token=secret")
    for color in ("red", "blue"):
        for node in cluster.nodes:
            serve(node, {"color": color}, "/changing")
        cluster.wait_converged(within_s=0)
    remarks = take_unchecked(cluster)
    assert [target in remark and "secret" not in remark for remark in remarks] == [True] * warns


def test_a_redirect_hides_neither_another_path_nor_empty_data(cluster_factory):
    cluster = cluster_factory(program=replace(PAGES, connect=OwnClient), nodes=2)
    for node in cluster.nodes:
        serve(node, {}, f"/login-{node.name}")
        serve(node, None, status=302, location=f"/login-{node.name}")
    cluster.wait_converged(within_s=0)
    redirects, emptiness = take_unchecked(cluster)
    assert "/login-s1" in redirects
    assert "/login-s2" in redirects
    assert "data=" in emptiness
