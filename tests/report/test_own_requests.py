"""The report has the test's own requests, and none of those with which cutheal observes nodes."""

from itertools import count

import pytest

from cutheal import Unreachable
from cutheal.harness.report.document import build_document
from cutheal.harness.report.run_record import record_of, write_record
from tests.programs.versions import OLD, store
from tests.report.bundles import drawn, opened


def record(cluster):
    return record_of([("", cluster)], test="test_a.py::test_requests", error="E   failed", command="")


def save_through_a_helper(node):
    node.api.post("/value", "hunter2", token="hunter2")


@pytest.mark.cluster(program=OLD, nodes=2)
def test_http_requests_are_recorded_with_their_line_and_without_their_data(cluster):
    s1, s2 = cluster.nodes
    cluster.wait_converged(within_s=20)
    save_through_a_helper(s1)
    s2.kill()
    with pytest.raises(Unreachable):
        s2.api.ask("GET", "/value", {})
    s2.restart()
    saved, refused = record(cluster).requests
    assert (saved.node, saved.request, saved.response) == ("s1", "POST /value?...", "200")
    assert (saved.source, saved.has_failed) == ("save_through_a_helper(s1)", False)
    assert saved.location.startswith("test_own_requests.py:")
    assert saved.since_ns < saved.until_ns < refused.since_ns
    assert (refused.node, refused.request, refused.has_failed) == ("s2", "GET /value", True)
    assert "hunter2" not in repr(record(cluster))


class OtherClient:
    def ping(self):
        return True


def test_the_uses_of_another_client_are_recorded_and_repeats_are_merged(cluster_factory, monkeypatch):
    program = store("1", connect=lambda _: OtherClient(), ready=OtherClient.ping, digest=None)
    cluster = cluster_factory(program=program, nodes=1)
    monkeypatch.setattr("cutheal.harness.http.own_requests.REPEAT_WITHIN_NS", 10**12)
    polls = count(1)
    cluster.wait_until(lambda: cluster["s1"].api.ping() and next(polls), 3, within_s=60)
    (request,) = record(cluster).requests
    assert (request.request, request.count) == (None, 3)
    assert "api.ping()" in request.source


@pytest.mark.cluster(program=OLD, nodes=1)
def test_the_html_report_draws_and_lists_the_requests(cluster, page, tmp_path):
    cluster["s1"].api.post("/value", "1")
    cluster["s1"].api.get("/version")
    write_record(tmp_path, record(cluster))
    assert len(build_document(tmp_path)["requests"]) == 2
    opened(page, tmp_path)
    drawn(page, "requests", 2)
    page.locator("#list .line", has_text="GET /version").click()
    assert 'cluster["s1"].api.get("/version")' in page.inner_text("#detail")
