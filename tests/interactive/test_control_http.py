"""The control API speaks HTTP as ordinary clients do, and its names are stable across releases."""

import json
import socket
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import requests

import cutheal
from cutheal.files.text_files import MAX_DEPTH
from cutheal.harness.interactive.console import describe_error
from cutheal.harness.interactive.node_requests import capture_response
from cutheal.harness.interactive.request_body import BODY_BYTES_MAX
from tests.interactive.conftest import TIMEOUT_REAL_S, ControlClient

HEAL = b'{"command": "heal"}'
JSON = {"Content-Type": "application/json"}


@contextmanager
def response_to(
    client: ControlClient, method: str, route: str, headers: dict[str, str], body: bytes | None = None
) -> Iterator[HTTPResponse]:
    url = urlsplit(client.url)
    with closing(HTTPConnection(url.netloc, timeout=TIMEOUT_REAL_S)) as connection:
        connection.request(method, url.path + route, body, headers)
        with connection.getresponse() as response:
            yield response


@pytest.mark.parametrize(
    "command", [{"command": "isolate", "node": "s1"}, {"command": "ask", "node": "s1", "argv": ["true"]}]
)
def test_the_response_repeats_the_command_as_it_was_sent(client: ControlClient, command: dict) -> None:
    response = client.post(command, "/commands").json()
    assert (response["command"], response["order"]) == (command["command"], command)
    assert client.post({"command": "heal"}, "/commands").ok
    assert client.state()["faults"] == []


def test_a_program_may_print_any_bytes(client: ControlClient, tmp_path: Path) -> None:
    argv = ["sh", "-c", rf"touch {tmp_path}/ran; printf 'caf\351'"]
    response = client.post({"command": "ask", "node": "s1", "argv": argv}, "/commands")
    assert (response.status_code, response.json()["answer"]) == (200, {"status": 0, "text": "caf\\xe9"})
    assert (tmp_path / "ran").exists()


@pytest.mark.parametrize("body", ["[" * 5000 + "]" * 5000, '"\\ud800"'], ids=["nested", "lone surrogate"])
def test_json_from_a_node_that_cannot_be_passed_on_is_returned_as_text(body: str) -> None:
    response = requests.Response()
    response.status_code, response._content, response.encoding = 200, body.encode(), "utf-8"
    captured = capture_response(lambda: response)
    assert (captured.status, captured.json, captured.text) == (200, None, body)


@pytest.mark.parametrize(
    "body",
    [
        b"[" * 100_000,
        b'{"command": "ask", "node": "s1", "path": "/", "json": %s}' % (b"[" * 5000 + b"]" * 5000),
        b'{"command": ["heal"]}',
        b'{"command": "heal", "fault": %s}' % (b"9" * 5000),
        b'{"command": "caf\xe9"}',
    ],
    ids=["nested", "nested field", "list as name", "long number", "not UTF-8"],
)
def test_malformed_json_gets_400(client: ControlClient, body: bytes) -> None:
    with response_to(client, "POST", "/commands", JSON, body) as response:
        assert (response.status, json.load(response)["error"]) == (400, "MalformedCommand")


def test_json_at_the_nesting_limit_is_accepted(client: ControlClient) -> None:
    nested = json.loads("[" * (MAX_DEPTH - 1) + "]" * (MAX_DEPTH - 1))
    assert (
        "status" in client.execute(command="ask", node="s1", method="POST", path="/", json=nested)["answer"]
    )


def test_chunked_bodies_are_read_and_the_connection_stays_usable(client: ControlClient) -> None:
    url = urlsplit(client.url)
    with closing(HTTPConnection(url.netloc, timeout=TIMEOUT_REAL_S)) as connection:
        for _ in range(2):
            connection.request("POST", f"{url.path}/commands", iter([HEAL[:5], HEAL[5:]]), JSON)
            response = connection.getresponse()
            assert (response.status, json.load(response)["command"]) == (200, "heal")
            assert not response.will_close


CHUNKED = b"Transfer-Encoding: chunked\r\n\r\n"


@pytest.mark.parametrize(
    ("framing", "status"),
    [
        pytest.param(CHUNKED + b"13;a=b\r\n%s\r\n0\r\nTrailer: x\r\n\r\n" % HEAL, 200, id="extension"),
        pytest.param(CHUNKED + b"13\r\n%s\r\n" % HEAL, 400, id="no last chunk"),
        pytest.param(CHUNKED + b"2\r\n%s\r\n0\r\n\r\n" % HEAL, 400, id="wrong size"),
        pytest.param(CHUNKED + b"-1\r\n", 400, id="negative size"),
        pytest.param(CHUNKED + b"%x\r\n" % (BODY_BYTES_MAX + 1), 400, id="too large"),
        pytest.param(b"Content-Length: 0\r\n" + CHUNKED, 400, id="two framings"),
        pytest.param(b"Transfer-Encoding: gzip\r\n\r\n", 400, id="unknown encoding"),
        pytest.param(b"Content-Length: 99\r\n\r\n" + HEAL, 400, id="truncated"),
    ],
)
def test_only_a_completely_framed_body_is_executed(
    client: ControlClient, framing: bytes, status: int
) -> None:
    url = urlsplit(client.url)
    head = f"POST {url.path}/commands HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
    with socket.create_connection((url.hostname, url.port), TIMEOUT_REAL_S) as connection:
        connection.sendall(head.encode() + framing)
        connection.shutdown(socket.SHUT_WR)
        with HTTPResponse(connection) as response:
            response.begin()
            assert response.status == status


@pytest.mark.parametrize(
    ("content_type", "status"),
    [("application/json; charset=utf-8", 200), ("text/plain; a=application/json", 415)],
)
def test_only_the_media_type_of_a_command_counts(
    client: ControlClient, content_type: str, status: int
) -> None:
    with response_to(client, "POST", "/commands", {"Content-Type": content_type}, HEAL) as response:
        assert response.status == status


def test_a_preflight_allows_no_origin(client: ControlClient) -> None:
    with response_to(client, "OPTIONS", "/commands", {}) as response:
        assert response.getheader("Access-Control-Allow-Origin") is None


def test_another_host_header_is_refused(client: ControlClient) -> None:
    with response_to(client, "GET", "/cluster", {"Host": "localhost.test"}) as response:
        assert response.status == 403


def test_events_resume_after_the_last_event_id(client: ControlClient) -> None:
    client.execute(command="heal")
    client.execute(command="heal")
    with response_to(client, "GET", "/events?after=0", {"Last-Event-ID": "1"}) as response:
        assert response.readline() == b"id: 2\n"


@pytest.mark.parametrize("name", ["Unsupported", "FaultNotApplied", "ConditionNotMet", "BadSpec"])
def test_an_error_is_reported_under_the_name_of_its_class(name: str) -> None:
    error_class = getattr(cutheal, name)
    error = getattr(error_class, "because", error_class)("message")
    assert describe_error(error)["error"] == name
