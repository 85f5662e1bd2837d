"""Outgoing peer calls: independent lanes, the limit on forwards, failure classification and logging."""

import io
import queue
import socket
import struct
import threading
from typing import Self

import pytest

from cutheal.harness.faults.node_links import socket_address
from cutheal.nodecore.config import Limits
from cutheal.nodecore.core.model.answers import Member, MemberState, RefusedAnswer, Relayed
from cutheal.nodecore.core.model.events import CallFailed, CallPeer, CallReturned, Lane
from cutheal.nodecore.core.model.messages import (
    Accepted,
    CallFailure,
    FetchSnapshot,
    Forward,
    ForwardAnswer,
    NotLoadedAnswer,
    Report,
    ReportAnswer,
    SyncDelete,
)
from cutheal.nodecore.core.model.operations import DeregisterInstance
from cutheal.nodecore.runtime.counters import Counters
from cutheal.nodecore.runtime.logfmt import LogWriter
from cutheal.nodecore.runtime.peer_connection import PeerConnection
from cutheal.nodecore.runtime.peer_pool import PeerPool
from cutheal.nodecore.runtime.response_reader import ResponseReader
from cutheal.nodecore.runtime.wire.http_messages import HttpRequest, HttpResponse
from tests.doubles.peer import Behavior, answering, peer, read_request, whole
from tests.nodecore.runtime.scripted import config

OTHER = "127.0.0.1:9"
REPORT = Report(Member(address="127.0.0.1:8848", state=MemberState.UP))
REPORT_ACCEPTED = whole(b'{"code":200,"message":null,"data":"true"}')
DEREGISTRATION = DeregisterInstance(
    namespace="public", service="G@@a", ip="10.0.0.1", port=80, cluster="DEFAULT"
)
TIMEOUT_REAL_S = 60.0


class Caller:
    """A `PeerPool` with one member behind a scripted link, and the outcomes that it delivered."""

    def __init__(self, link: str, **changes: object) -> None:
        self.outcomes: queue.Queue[CallReturned | CallFailed] = queue.Queue()
        self.log = io.StringIO()
        settings = config(dial=((OTHER, link),), **changes)
        self._peers = PeerPool(settings, LogWriter("s1", "debug", self.log), self.outcomes.put, Counters())
        self._ids = iter(range(1, 100))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._peers.close()

    def call(
        self,
        message: object,
        lane: Lane = Lane.CONTROL,
        timeout_s: float = TIMEOUT_REAL_S,
        target: str = OTHER,
    ) -> None:
        call_id = next(self._ids)
        self._peers.send(
            CallPeer(call_id=call_id, target=target, message=message, lane=lane, timeout_s=timeout_s)  # type: ignore[arg-type]
        )

    def remove_all_members(self) -> None:
        self._peers.keep_only([])

    def outcome(self) -> CallReturned | CallFailed:
        return self.outcomes.get(timeout=TIMEOUT_REAL_S)


def test_call_uses_the_dial_address_and_sends_identifying_headers() -> None:
    seen: list[bytes] = []

    def behave(connection: object) -> None:
        seen.append(read_request(connection))  # type: ignore[arg-type]
        connection.sendall(REPORT_ACCEPTED)  # type: ignore[attr-defined]

    with peer(behave) as link, Caller(link, identity_header="X-Who", identity_value="us") as caller:
        caller.call(REPORT)
        assert caller.outcome() == CallReturned(1, ReportAnswer(known=True))
        log = caller.log.getvalue()
    for header in (
        b"User-Agent: Nacos-Server:1.4.2",
        b"Client-Version: 1.4.2",
        b"X-Call-Id: s1-1",
        b"Request-Source: 127.0.0.1:8848",
        b"X-Who: us",
    ):
        assert header in seen[0]
    assert "event=call_sent call_id=s1-1 source=127.0.0.1:8848 target=127.0.0.1:9 kind=Report" in log
    assert log.startswith("monotonic=")


def test_report_is_not_blocked_by_an_unanswered_sync() -> None:
    """The control lane and the data lane have separate connections."""

    def answers_reports_only(connection: object) -> None:
        if b"/core/cluster/report" in read_request(connection):  # type: ignore[arg-type]
            connection.sendall(REPORT_ACCEPTED)  # type: ignore[attr-defined]

    with peer(answers_reports_only, answers_reports_only) as link, Caller(link) as caller:
        caller.call(SyncDelete(("k",)), Lane.DATA, timeout_s=60.0)
        caller.call(REPORT, Lane.CONTROL)
        assert caller.outcome() == CallReturned(2, ReportAnswer(known=True))


def test_slow_dns_lookup_does_not_block_calls_to_other_members(monkeypatch: pytest.MonkeyPatch) -> None:
    """An unreachable name server can block a lookup for many seconds."""
    found = threading.Event()

    def slow(*_: object, **__: object) -> list[object]:
        found.wait(TIMEOUT_REAL_S)
        return []

    monkeypatch.setattr(socket, "getaddrinfo", slow)
    with peer(answering(REPORT_ACCEPTED)) as link, Caller(link) as caller:
        caller.call(REPORT, target="slow.invalid:8848")
        caller.call(REPORT)
        assert caller.outcome() == CallReturned(2, ReportAnswer(known=True))
        found.set()
        assert caller.outcome() == CallFailed(1, CallFailure.TIMEOUT)


def test_queued_calls_are_sent_in_order_to_a_removed_member() -> None:
    ended = threading.Event()

    def answers_twice(connection: socket.socket) -> None:
        for _ in range(2):
            read_request(connection)
            connection.sendall(whole(b"ok"))
        if read_request(connection) == b"":
            ended.set()

    with peer(answers_twice) as link, Caller(link) as caller:
        for key in ("a", "b"):
            caller.call(SyncDelete((key,)), Lane.DATA)
        caller.remove_all_members()
        assert [caller.outcome() for _ in range(2)] == [CallReturned(i, Accepted()) for i in (1, 2)]
        assert ended.wait(TIMEOUT_REAL_S)


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        (whole(b"ok"), Accepted()),
        (whole(b""), CallFailure.GARBLED),
        (whole(b"<html>hello</html>"), CallFailure.GARBLED),
        (whole(b'{"loaded":false}', b"503 Service Unavailable"), NotLoadedAnswer()),
        (whole(b"no such api", b"404 Not Found"), RefusedAnswer(status=404, message="no such api")),
        (
            whole(b"", b"500 Oops"),
            RefusedAnswer(status=500, message="status 500 with an empty body", definite=False),
        ),
    ],
)
@pytest.mark.requirement("R12")
def test_responses_to_a_delete_are_classified(answer: bytes, expected: object) -> None:
    """Only the body `ok` is a success. A 404 from a third-party peer reaches the core as a refusal."""
    with peer(answering(answer)) as link, Caller(link) as caller:
        caller.call(SyncDelete(("k",)), Lane.DATA)
        outcome = caller.outcome()
    assert (outcome.failure if isinstance(outcome, CallFailed) else outcome.answer) == expected


@pytest.mark.requirement("R14")
def test_truncated_response_is_not_an_empty_snapshot() -> None:
    """A 200 whose headers were cut must not look like a peer without data."""
    with peer(answering(b"HTTP/1.1 200 OK\r\nContent-Type: app")) as link, Caller(link) as caller:
        caller.call(FetchSnapshot(), Lane.DATA)
        assert caller.outcome() == CallFailed(1, CallFailure.GARBLED)


@pytest.mark.requirement("R10")
def test_forward_relays_the_response_unchanged() -> None:
    with peer(answering(whole(b"no", b"400 Bad Request"))) as link, Caller(link) as caller:
        caller.call(Forward(DEREGISTRATION), Lane.FORWARD)
        outcome = caller.outcome()
    relayed = Relayed(status=400, content_type="application/json;charset=UTF-8", body=b"no")
    assert outcome == CallReturned(1, ForwardAnswer(relayed))


@pytest.mark.requirement("R10")
def test_forwards_may_block_at_most_half_of_the_client_threads() -> None:
    """With four threads two may wait; the third request gets a definite 503 at once."""
    with peer(read_request, read_request) as link, Caller(link, limits=Limits(client_threads=4)) as caller:
        for _ in range(3):
            caller.call(Forward(DEREGISTRATION), Lane.FORWARD)
        refused = caller.outcome()
    assert isinstance(refused, CallReturned)
    assert isinstance(refused.answer, ForwardAnswer)
    refusal = refused.answer.answer
    assert isinstance(refusal, RefusedAnswer)
    assert (refused.call_id, refusal.status, refusal.definite) == (3, 503, True)


@pytest.mark.requirement("R10")
def test_finished_forward_does_not_count_toward_the_limit() -> None:
    with (
        peer(answering(whole(b"ok"), whole(b"ok"))) as link,
        Caller(link, limits=Limits(client_threads=2)) as caller,
    ):
        for _ in range(2):
            caller.call(Forward(DEREGISTRATION), Lane.FORWARD)
            assert caller.outcome().answer.answer.status == 200


@pytest.mark.requirement("R17")
def test_call_to_a_silent_peer_times_out() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as silent,
        Caller(f"127.0.0.1:{silent.getsockname()[1]}") as caller,
    ):
        caller.call(REPORT, timeout_s=0.05)
        assert caller.outcome() == CallFailed(1, CallFailure.TIMEOUT)


def test_malformed_response_is_logged_as_the_fault_of_the_peer() -> None:
    with peer(answering(whole(b"<html>"))) as link, Caller(link) as caller:
        caller.call(REPORT)
        assert caller.outcome() == CallFailed(1, CallFailure.GARBLED)
    assert "event=answer_malformed" in caller.log.getvalue()


@pytest.mark.parametrize("lane", [Lane.DATA, Lane.FORWARD])
def test_closing_the_pool_aborts_a_pending_call(lane: Lane) -> None:
    """The peer never responds, and the call would otherwise wait for a minute."""
    request_seen = threading.Event()

    def silent(connection: object) -> None:
        read_request(connection)  # type: ignore[arg-type]
        request_seen.set()
        read_request(connection)  # type: ignore[arg-type]

    with peer(silent) as link, Caller(link) as caller:
        message = Forward(DEREGISTRATION) if lane is Lane.FORWARD else SyncDelete(("k",))
        caller.call(message, lane, timeout_s=60.0)
        assert request_seen.wait(TIMEOUT_REAL_S)
    delivered = [] if caller.outcomes.empty() else [caller.outcome()]
    assert [type(o) for o in delivered] in ([], [CallFailed])


# A call to a faulty peer must report the exact failure within its deadline.

CALL = HttpRequest(method="PUT", target="/x", body=b"{}")


def perform(link: str, timeout_s: float = TIMEOUT_REAL_S) -> HttpResponse | CallFailure:
    exchange = PeerConnection(link, {})
    try:
        return exchange.call(CALL, "s1-1", timeout_s)
    finally:
        exchange.close()


@pytest.mark.parametrize("size", [1, 1000])
@pytest.mark.parametrize(
    ("framing", "body"),
    [
        (b"Content-Length: 2\r\n\r\nno", b"no"),
        (
            b"Transfer-Encoding: chunked\r\n\r\n3;a=b\r\n{\r\n\r\nB\r\n0123456789}\r\n0\r\nT: 1\r\n\r\n",
            b"{\r\n0123456789}",
        ),
    ],
)
def test_fragmented_response_is_reassembled(framing: bytes, body: bytes, size: int) -> None:
    """Both Content-Length and chunked framing are covered. Nacos sends objects in chunks."""
    reader, text = ResponseReader(), b"HTTP/1.1 503 Busy\r\nX-Ring: a\r\n" + framing
    *before, answer = [reader.feed(text[at : at + size]) for at in range(0, len(text), size)]
    assert before == [None] * len(before)
    assert answer is not None
    assert (answer.status, answer.headers["x-ring"], answer.body) == (503, "a", body)


def test_every_resolved_address_of_a_member_is_tried(
    monkeypatch: pytest.MonkeyPatch, closed_address: str
) -> None:
    """`localhost` often resolves to ::1 first, where nothing may be listening."""
    with peer(answering(whole(b"ok"))) as link:
        resolved = [(socket.AF_INET, 0, 0, "", socket_address(at)) for at in (closed_address, link)]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: resolved)
        answer = perform("member.invalid:8848")
    assert isinstance(answer, HttpResponse)
    assert answer.body == b"ok"


def test_unresolvable_name_counts_as_a_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    """Unlike after a refusal, the member may be alive and hold data."""

    def unknown(*_: object, **__: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", unknown)
    assert perform("nobody.invalid:8848") is CallFailure.TIMEOUT


@pytest.mark.requirement("R14")
def test_closed_port_counts_as_refused(closed_address: str) -> None:
    """R14 (b) counts a refused connection as a peer that has no data."""
    assert perform(closed_address) is CallFailure.REFUSED


def reset(connection: socket.socket) -> None:
    read_request(connection)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.close()


@pytest.mark.requirement("R14")
@pytest.mark.parametrize(
    ("behavior", "why"),
    [
        (answering(b""), CallFailure.CLOSED),
        (read_request, CallFailure.TIMEOUT),
        (reset, CallFailure.RESET),
        *(
            (answering(answer), CallFailure.GARBLED)
            for answer in (
                b"HTTP/1.1 2",
                b"HTTP/1.1 200 OK\r\n",
                b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\n\r\nok",
                b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nok",
                b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n",
                b"HTTP/1.1 200 OK\r\nContent-Length: many\r\n\r\nok",
                b"SSH-2.0-OpenSSH_9.2\r\n",
            )
        ),
    ],
)
def test_call_failures_are_classified(behavior: Behavior, why: CallFailure) -> None:
    """A silent peer may hold data, and truncated headers can look like a 200 with an empty body."""
    with peer(behavior, answering(whole(b"a fresh connection is not tried again"))) as link:
        assert perform(link, timeout_s=0.2 if why is CallFailure.TIMEOUT else TIMEOUT_REAL_S) is why


@pytest.mark.parametrize("prefix", [b"X: ", b"Content-Length: 100000\r\n\r\n"])
def test_trickling_peer_cannot_extend_the_deadline(prefix: bytes) -> None:
    """The timeout applies to the whole call, not to each byte."""

    def behave(connection: socket.socket) -> None:
        read_request(connection)
        connection.sendall(b"HTTP/1.1 200 OK\r\n" + prefix)
        connection.settimeout(0.05)
        for _ in range(200):
            connection.sendall(b"x")
            try:
                if connection.recv(1) == b"":
                    return
            except TimeoutError:
                continue

    with peer(behave) as link:
        assert perform(link, timeout_s=0.3) is CallFailure.TIMEOUT


def respond_with_connection_close(connection: socket.socket) -> None:
    read_request(connection)
    connection.sendall(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 3\r\n\r\none")


def respond_once_then_hang(connection: socket.socket) -> None:
    read_request(connection)
    connection.sendall(whole(b"one"))
    read_request(connection)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (respond_with_connection_close, b"two"),
        (answering(whole(b"one"), b""), b"two"),  # It closes during the next request.
        (respond_once_then_hang, CallFailure.TIMEOUT),  # A retry would double the deadline.
    ],
)
def test_closed_keepalive_connection_is_reopened(first: Behavior, second: object) -> None:
    with peer(first, answering(whole(b"two"))) as link:
        exchange = PeerConnection(link, {})
        answers = [exchange.call(CALL, "s1-1", timeout_s) for timeout_s in (TIMEOUT_REAL_S, 0.3)]
        exchange.close()
    assert [a.body if isinstance(a, HttpResponse) else a for a in answers] == [b"one", second]


def test_calls_reuse_a_connection_and_send_each_request_in_one_write() -> None:
    """Separate writes for headers and body would wake the proxy or the node twice."""
    seen: list[bytes] = []

    def remember(connection: socket.socket) -> None:
        for _ in range(2):
            seen.append(connection.recv(65536))
            connection.sendall(whole(b"ok"))

    with peer(remember) as link:
        exchange = PeerConnection(link, {"User-Agent": "Nacos-Server:1.4.2"})
        for number in (1, 2):
            assert isinstance(exchange.call(CALL, f"s1-{number}", TIMEOUT_REAL_S), HttpResponse)
        exchange.close()
    for number, request in enumerate(seen, 1):
        assert f"X-Call-Id: s1-{number}\r\n".encode() in request
        assert b"User-Agent: Nacos-Server:1.4.2\r\n" in request
        assert request.startswith(b"PUT /x HTTP/1.1\r\n")
        assert request.endswith(b"\r\n\r\n{}")
