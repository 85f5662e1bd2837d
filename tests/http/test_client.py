"""`HttpClient` and its pool reuse connections, and distinguish definite from indeterminate failures."""

import gzip
import json
import math
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPException
from threading import Event
from typing import Any

import pytest

from cutheal.harness.http.client import ApiError, HttpClient, Unreachable
from cutheal.harness.http.pool import ConnectionPool, HttpReply, NotConnected
from tests.doubles.peer import answering, peer, read_request, whole

TIMEOUT_S = 60.0


@contextmanager
def getter(address: str) -> Iterator[Callable[[], HttpReply]]:
    """Yield a function that sends a GET to the address through one pool."""
    with closing(ConnectionPool(address, TIMEOUT_S)) as connections:
        yield lambda: connections.send("GET", "/x", {})


@contextmanager
def client(address: str) -> Iterator[HttpClient]:
    with closing(HttpClient(f"http://{address}")) as created:
        yield created


def closed_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as unused:
        return "{}:{}".format(*unused.getsockname())


def test_a_connection_that_the_server_closed_is_reopened() -> None:
    closed = Event()

    def handle(connection: socket.socket) -> None:
        answering(whole(b"1"))(connection)
        closed.set()

    with peer(handle, answering(whole(b"2"))) as address, getter(address) as get:
        assert get().body == b"1"
        assert closed.wait(TIMEOUT_S)
        assert get().body == b"2"


def test_concurrent_requests_use_separate_connections() -> None:
    waiting: list[socket.socket] = []
    has_request = Event()

    def wait(connection: socket.socket) -> None:
        read_request(connection)
        waiting.append(connection)
        has_request.set()

    def answer_both(connection: socket.socket) -> None:
        read_request(connection)
        connection.sendall(whole(b"second"))
        waiting[0].sendall(whole(b"first"))

    with peer(wait, answer_both) as address, getter(address) as get, ThreadPoolExecutor(1) as other:
        first = other.submit(get)
        assert has_request.wait(TIMEOUT_S)
        assert get().body == b"second"
        assert first.result(TIMEOUT_S).body == b"first"


@pytest.mark.parametrize(
    ("last", "body"),
    [
        (b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 3\r\n\r\none", b"one"),
        (b"HTTP/1.0 200 OK\r\nContent-Length: 3\r\n\r\none", b"one"),
        (b"HTTP/1.1 200 OK\r\n\r\nall that comes", b"all that comes"),
    ],
)
def test_a_new_connection_follows_a_response_that_closes(last: bytes, body: bytes) -> None:
    with peer(answering(last), answering(whole(b"2"))) as address, getter(address) as get:
        assert (get().body, get().body) == (body, b"2")


@pytest.mark.parametrize(
    ("response", "status", "body"),
    [
        (b"HTTP/1.1 204 No Content\r\n\r\n", 204, b""),
        (b"HTTP/1.1 304 Not Modified\r\nContent-Length: 9\r\n\r\n", 304, b""),
        (b"HTTP/1.1 102 Processing\r\n\r\n" + whole(b"1"), 200, b"1"),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: Chunked\r\n\r\n2\r\n12\r\n1\r\n3\r\n0\r\n\r\n", 200, b"123"),
        (b"HTTP/1.0 200 OK\r\nConnection: Keep-Alive\r\nContent-Length: 1\r\n\r\n1", 200, b"1"),
    ],
)
def test_the_end_of_each_kind_of_response_is_recognized(response: bytes, status: int, body: bytes) -> None:
    with peer(answering(response, whole(b"next"))) as address, getter(address) as get:
        first = get()
        assert (first.status, first.body, get().body) == (status, body, b"next")
        assert all(name.islower() for name in first.headers)


@pytest.mark.parametrize("target", ["/a b", "/x\r\nHost: other", "/ü"])
def test_an_invalid_request_target_is_rejected(target: str) -> None:
    with closing(ConnectionPool(closed_address(), TIMEOUT_S)) as connections, pytest.raises(HTTPException):
        connections.send("GET", target, {})


def test_a_connection_in_use_during_close_is_closed_after_its_response() -> None:
    has_request, is_closed, is_ended = Event(), Event(), Event()

    def handle(connection: socket.socket) -> None:
        read_request(connection)
        has_request.set()
        assert is_closed.wait(TIMEOUT_S)
        connection.sendall(whole(b"late"))
        assert connection.recv(1) == b""
        is_ended.set()

    with peer(handle) as address, ThreadPoolExecutor(1) as other:
        connections = ConnectionPool(address, TIMEOUT_S)
        response = other.submit(connections.send, "GET", "/x", {})
        assert has_request.wait(TIMEOUT_S)
        connections.close()
        is_closed.set()
        assert response.result(TIMEOUT_S).body == b"late"
        assert is_ended.wait(TIMEOUT_S)


@pytest.mark.parametrize(
    "response", [b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf", b"what?\r\n\r\n", b""]
)
def test_an_incomplete_response_is_an_indeterminate_failure(response: bytes) -> None:
    with peer(answering(response)) as address, getter(address) as get, pytest.raises(HTTPException):
        get()
    with (
        peer(answering(response)) as address,
        client(address) as node,
        pytest.raises(Unreachable, match=r"^GET http:.*/x: no answer: .") as unreachable,
    ):
        node.read("/x", {})
    assert not unreachable.value.is_definite


def test_a_refused_connection_is_a_definite_failure() -> None:
    address = closed_address()
    with getter(address) as get, pytest.raises(NotConnected, match=f"^no connection to {address}: .*refused"):
        get()
    with client(address) as node, pytest.raises(Unreachable, match="no answer: no connection to") as refused:
        node.ask("PUT", "/x", {"a": "b"})
    assert refused.value.is_definite


def test_an_api_error_has_the_status_message_and_outcome() -> None:
    response = b"HTTP/1.1 503 Busy\r\nX-Outcome: definite\r\nContent-Length: 10\r\n\r\nno leader\n"
    with (
        peer(answering(response)) as address,
        client(address) as node,
        pytest.raises(ApiError, match=r"^503 no leader \(GET") as error,
    ):
        node.read("/x", {})
    assert (error.value.status, error.value.is_definite) == (503, True)


def test_the_harness_and_agents_do_not_import_requests() -> None:
    """A session starts faster if only the tests that need `requests` import it."""
    program = (
        "import sys; import cutheal.harness.cluster.session, cutheal.harness.nodecore_program.agent_process;"
        "print(*sys.modules)"
    )
    result = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert {"requests", "urllib3", "toxiproxy"}.isdisjoint(result.stdout.split())


def test_a_mapping_as_a_query_parameter_is_rejected_instead_of_being_sent_in_part():
    with socket.socket() as closed:  # A request to this port would raise Unreachable.
        closed.bind(("127.0.0.1", 0))
        with client(f"127.0.0.1:{closed.getsockname()[1]}") as node, pytest.raises(TypeError, match="where"):
            node.get("/orders", where={"shop": "1"})


def request_sent_by(method, *arguments, **keywords):
    requests = []

    def note(connection):
        requests.append(read_request(connection))
        connection.sendall(whole(b""))

    with peer(note) as address, client(address) as node:
        getattr(node, method)("/orders", *arguments, **keywords)
    (request,) = requests
    return request


@pytest.mark.parametrize(
    ("body", "kind", "sent"),
    [
        ({"json": {"item": "tea"}}, b"application/json", b'{"item": "tea"}'),
        ({"data": {"item": "tea"}}, b"application/x-www-form-urlencoded", b"item=tea"),
        ({"data": "tea"}, b"", b"tea"),
    ],
    ids=["json", "a form", "a string"],
)
def test_bodies_are_encoded_as_in_requests(body: dict[str, Any], kind: bytes, sent: bytes) -> None:
    request = request_sent_by("post", **body, shop="1")
    assert request.startswith(b"POST /orders?shop=1 ")
    assert kind in request
    assert request.endswith(b"\r\n\r\n" + sent)


@pytest.mark.parametrize("method", ["get", "put", "post", "delete"])
def test_headers_are_sent_as_headers_unless_they_are_a_string(method):
    request = request_sent_by(method, headers={"Authorization": "Token abc"}, shop="1")
    assert b" /orders?shop=1 " in request
    assert b"\r\nAuthorization: Token abc\r\n" in request
    assert b" /orders?headers=all " in request_sent_by(method, headers="all")


def test_a_json_body_keeps_its_content_type_unless_the_headers_name_another():
    assert b"application/json" in request_sent_by("post", json={}, headers={"Authorization": "Token abc"})
    request = request_sent_by("post", json={}, headers={"content-type": "application/ld+json"})
    assert b"application/ld+json" in request
    assert b"application/json" not in request


@pytest.mark.parametrize(
    "headers",
    [b"Content-Length: 2\r\nContent-Length: 2\r\n", b"content-length:  2 \r\n"],
    ids=["repeated", "padded"],
)
def test_sloppy_headers_of_a_system_under_test_are_accepted(headers: bytes) -> None:
    with peer(answering(b"HTTP/1.1 200 OK\r\n" + headers + b"\r\n{}")) as address, client(address) as node:
        assert node.read("/x", {}) == {}


def test_a_timeout_after_sending_is_an_indeterminate_failure() -> None:
    with socket.create_server(("127.0.0.1", 0)) as never_accepting:
        node = HttpClient("http://{}:{}".format(*never_accepting.getsockname()), timeout_real_s=0.05)
        with closing(node), pytest.raises(Unreachable) as caught:
            node.ask("PUT", "/x", {})
    assert not caught.value.is_definite


@pytest.mark.parametrize("method", ["get", "put", "post", "delete"])
@pytest.mark.parametrize("value", ["é€", "", 0, False, [], {}, [None]], ids=repr)
def test_any_value_is_sent_as_json(method, value):
    head, _, body = request_sent_by(method, json=value).partition(b"\r\n\r\n")
    assert b" /orders " in head
    assert b"application/json" in head
    assert repr(json.loads(body)) == repr(value)


def test_none_for_a_keyword_is_like_its_absence():
    request = request_sent_by("post", json=None, data=None, headers=None, params=None, timeout=None)
    assert request.startswith(b"POST /orders ")
    assert request.endswith(b"\r\n\r\n")
    assert b"application/json" not in request


@pytest.mark.parametrize(
    ("keywords", "target"),
    [
        ({"params": {"json": "a", "timeout": 3, "params": "b"}, "c": 1}, b"?json=a&timeout=3&params=b&c=1"),
        ({"timeout": 30}, b""),
        ({"timeout": "30s"}, b"?timeout=30s"),
        ({"params": "all"}, b"?params=all"),
        ({"data": "false"}, b"?data=false"),
    ],
)
def test_which_keywords_are_query_parameters(keywords, target):
    assert request_sent_by("get", **keywords).startswith(b"GET /orders%s " % target)


@pytest.mark.parametrize("method", ["get", "put", "post", "delete"])
def test_a_number_as_timeout_limits_the_wait(method):
    with (
        socket.create_server(("127.0.0.1", 0)) as never_accepting,
        client("{}:{}".format(*never_accepting.getsockname())) as node,
        pytest.raises(Unreachable, match=r"0\.03125"),
    ):
        getattr(node, method)("/x", timeout=0.03125)


@pytest.mark.parametrize(
    ("keywords", "error"),
    [
        ({"body": "a", "json": "b"}, TypeError),
        ({"data": "a", "json": 0}, TypeError),
        ({"body": "a", "data": "b"}, TypeError),
        ({"params": [("a", 1)]}, TypeError),
        ({"timeout": (1, 2)}, TypeError),
        *(({"timeout": timeout}, ValueError) for timeout in (0, -1, math.inf, math.nan)),
    ],
)
def test_a_request_with_unusable_keywords_is_not_sent(keywords, error):
    with client(closed_address()) as node, pytest.raises(error, match="params="):
        node.put("/x", **keywords)


def test_text_is_sent_as_utf8():
    assert request_sent_by("put", "é€").endswith("é€".encode())
    requests = []

    def note(connection):
        requests.append(read_request(connection))
        connection.sendall(whole(b""))

    with peer(note) as address, client(address) as node:
        node.ask("PUT", "/x", {}, body="é€")
    assert requests[0].endswith("\r\n\r\né€".encode())


TEA = '{"tea": "thé"}'


def response_with(header, body):
    return whole(body).replace(b"\r\n", b"\r\n%s\r\n" % header, 1)


@pytest.mark.parametrize(
    "response",
    [
        response_with(b"Content-Encoding: gzip", gzip.compress(TEA.encode(), mtime=0)),
        response_with(b"Content-Type: application/json; Charset=iso-8859-1", TEA.encode("latin-1")),
        response_with(b"Content-Type: application/json; charset=utf-8", TEA.encode("utf-8-sig")),
        response_with(b"Content-Type: text/plain", TEA.encode()),
    ],
    ids=["gzip", "Latin-1", "a byte order mark", "no charset"],
)
def test_a_document_is_decoded_as_its_headers_say(response):
    plain = whole(TEA.encode())
    with peer(answering(plain, response, response)) as address, client(address) as node:
        assert [node.document("/x") for _ in range(3)] == [{"tea": "thé"}] * 3


def test_every_request_for_a_document_has_an_accept_header_and_the_cookies_so_far():
    requests = []

    def note(connection):
        for response in (whole(b"1"), response_with(b"Set-Cookie: guest=1", b"2"), whole(b"3")):
            requests.append(read_request(connection))
            connection.sendall(response)

    with peer(note) as address, client(address) as node:
        assert [node.document("/x") for _ in range(3)] == [1, 2, 3]
    assert all(b"\r\nAccept: */*\r\n" in request for request in requests)
    assert [b"\r\nCookie: guest=1\r\n" in request for request in requests] == [False, False, True]
