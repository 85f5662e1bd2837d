"""A client that retries a write whose reply was lost executes that write twice.

redis-py 6.0.0 had this bug. Here a small client of a small counter service has it, and an idempotency key
fixes it. The recipe needs nothing but cutheal.
"""

from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from uuid import uuid4

import pytest
import requests


class CounterService(BaseHTTPRequestHandler):
    """Counts visits, and ignores a request whose idempotency key it has seen before."""

    def do_POST(self):
        self.server.visits.add(self.headers.get("Idempotency-Key") or uuid4())
        self.send_response(204)
        self.end_headers()


def post_with_retry(url, headers):
    try:
        requests.post(url, headers=headers, timeout=2)
    except requests.Timeout, requests.ConnectionError:
        requests.post(url, headers=headers, timeout=30)


def count_visit(url):
    """The bug: after a timeout or a reset, the first attempt may have been executed."""
    post_with_retry(url, {})


def count_visit_with_key(url):
    """The fix: both attempts carry the same key."""
    post_with_retry(url, {"Idempotency-Key": str(uuid4())})


@pytest.fixture
def counter():
    with ThreadingHTTPServer(("127.0.0.1", 0), CounterService) as server:
        server.visits = set()
        Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield server
        server.shutdown()


HAS_THE_BUG = pytest.mark.xfail(reason="the visit is counted twice", raises=AssertionError, strict=True)


@pytest.mark.parametrize("reset", [False, True], ids=["silence", "reset"])
@pytest.mark.parametrize("client", [pytest.param(count_visit, marks=HAS_THE_BUG), count_visit_with_key])
def test_a_visit_is_counted_once_although_its_reply_is_lost(link, counter, client, reset):
    service = link(f"http://127.0.0.1:{counter.server_port}/visits")
    with service.cut("lose_replies", matching="POST /visits", reset=reset):
        client(service.url)
    assert len(counter.visits) == 1
