"""Faults that select requests with `matching=`, `times=` and `after=`."""

import re
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import psutil
import pytest
import requests
import trustme

from cutheal import FaultNotApplied
from cutheal.harness.link.registry import ServerLinks
from tests.link.ends import DEADLINE_S, assert_reset, assert_silent, exchange, passes, receive

MIB = 1024 * 1024


def test_a_lost_reply_follows_an_executed_request_and_the_retry_gets_through(ends):
    client, server = ends.pair()
    with ends.link.cut("lose_replies", matching="INCR") as fault:
        exchange(client, server, b"GET visits")
        passes(client, server, b"INCR visits")
        server.sendall(b":1")
        assert_silent(client)
        exchange(*ends.pair(), b"INCR visits")
    assert fault.hits == 1
    assert_reset(client)


def test_a_lost_request_never_arrives_but_the_clients_close_does(ends):
    client, server = ends.pair()
    with ends.link.cut("lose_requests", matching=b"COMMIT"):
        client.sendall(b"COMMIT")
        assert_silent(client, server)
        client.close()
        assert server.recv(1) == b""


@pytest.mark.parametrize(("kind", "reset"), [("reset", False), ("lose_requests", True)])
def test_a_request_can_be_replaced_by_a_reset(ends, kind, reset):
    (client, server), bystander = ends.pair(), ends.pair()
    with ends.link.cut(kind, matching="INCR", reset=reset):
        client.sendall(b"INCR")
        assert_reset(client)
        assert server.recv(1) == b""
        exchange(*bystander, b"INCR")


def test_a_reply_can_be_replaced_by_a_reset_and_a_greeting_is_spared(ends):
    with ends.link.cut("lose_replies", reset=True) as fault:
        for _ in range(2):
            client, server = ends.connect(), ends.accept()
            passes(server, client, b"greeting")
            passes(client, server, b"INCR")
            assert_silent(client)
            server.sendall(b":1")
            assert_reset(client)
    assert fault.hits == 2


@pytest.mark.parametrize("kind", ["slow(3600000)", "hold"])
def test_a_late_reply_keeps_its_place_before_later_ones(ends, kind):
    client, server = ends.pair()
    with ends.link.cut(kind, matching="first"):
        for request, reply in ((b"first", b"1"), (b"second", b"2")):
            passes(client, server, request)
            server.sendall(reply)
            assert_silent(client)
    assert receive(client, 2) == b"12"


def test_the_next_request_on_the_same_connection_is_spared(ends):
    client, server = ends.pair()
    with ends.link.cut("cut_after(10)", times=1):
        exchange(client, server, reply=b"short")
        exchange(client, server, reply=b"longer than ten bytes")


@pytest.mark.parametrize(
    ("options", "faulted"),
    [
        ({"times": 2}, [0, 1]),
        ({"after": 2}, [2]),
        ({"matching": "odd", "after": 1, "times": 2}, [3, 5]),
        ({"matching": "odd", "times": "all"}, [1, 3, 5, 7]),
        ({"matching": re.compile(r"EVEN [46]", re.IGNORECASE)}, [4]),
        ({"matching": re.compile(rb"^\w+ 3")}, [3]),
    ],
)
def test_times_and_after_choose_the_requests(ends, options, faulted):
    pairs = [ends.pair() for _ in range(8)]
    lost = []
    with ends.link.cut("reset", **options):
        for number, (client, server) in enumerate(pairs):
            client.sendall(f"{'odd' if number % 2 else 'even'} {number}".encode())
            if not server.recv(100):
                lost.append(number)
    assert lost == faulted


def test_a_match_may_span_pieces_and_a_request_counts_once(ends):
    client, server = ends.pair()
    with ends.link.cut("hold", matching="INCR", times=2) as fault:
        for piece in (bytes(10_000) + b"IN", b"CR a", b"INCR b"):
            passes(client, server, piece)
    assert fault.hits == 1


def test_a_caret_does_not_match_in_the_middle_of_a_long_request(ends):
    client, server = ends.pair()
    fault = ends.link.cut("reset", matching=re.compile(r"^x"))
    for piece in (b"y" + b"x" * 10_000, b"x" * 10_000, b"x"):
        passes(client, server, piece)
    with pytest.raises(FaultNotApplied):
        fault.heal()


def test_a_fault_that_hit_nothing_raises_and_lists_the_requests_without_passwords(ends):
    client, server = ends.pair()
    with pytest.raises(FaultNotApplied) as error, ends.link.cut("lose_replies", matching="incr"):  # noqa: PT012
        exchange(client, server, b"*2\r\n$4\r\nAUTH\r\n$6\r\nsesame\r\n")
        exchange(client, server, b"*2\r\n$4\r\nINCR\r\n$6\r\nvisits\r\n")
    assert str(error.value).splitlines()[1:] == ["  AUTH [redacted]", "  INCR visits"]
    exchange(client, server, b"incr")


def test_an_exception_of_the_block_wins_over_a_fault_that_hit_nothing(ends):
    with pytest.raises(KeyError) as error, ends.link.cut("reset", matching="INCR"):
        raise KeyError
    assert len(error.value.__notes__) == 2


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3], ids=["1.2", "1.3"])
def test_a_tls_handshake_is_not_counted_as_a_request(ends, version):
    authority = trustme.CA()
    serving, trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context()
    authority.issue_cert("localhost").configure_cert(serving)
    authority.configure_trust(trusting)
    trusting.maximum_version = version
    with ExitStack() as stack, ends.link.cut("lose_replies", times=1):
        plain_client, plain_server = ends.connect(), ends.accept()
        with ThreadPoolExecutor(1) as pool:
            accepting = pool.submit(serving.wrap_socket, plain_server, server_side=True)
            client = stack.enter_context(trusting.wrap_socket(plain_client, server_hostname="localhost"))
            server = stack.enter_context(accepting.result())
        passes(client, server, b"INCR")
        server.sendall(b":1")
        assert_silent(client)


@pytest.fixture
def shop(link):
    """Return a link to an HTTP server, and the bodies that the server has received."""
    received = []

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self):
            size_bytes = int(self.headers["Content-Length"])
            body = self.rfile.read(size_bytes)
            if len(body) == size_bytes:
                received.append(body)
                self.wfile.write(b"HTTP/1.1 201 Created\r\nContent-Length: 0\r\n\r\n")

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield link(f"http://127.0.0.1:{server.server_port}/orders"), received
        server.shutdown()


def test_an_http_status_replaces_one_request(shop):
    api, received = shop
    with (
        requests.Session() as session,
        api.respond(429, headers={"Retry-After": 2}, body="wait", matching="tea"),
    ):
        responses = [session.post(api.url, body, timeout=DEADLINE_S) for body in ("cake", "tea", "tea")]
    assert [response.status_code for response in responses] == [201, 429, 201]
    assert (responses[1].headers["Retry-After"], responses[1].text) == ("2", "wait")
    assert received == [b"cake", b"tea"]


def test_an_http_status_answers_every_request_by_default_even_a_large_upload(shop):
    api, received = shop
    with api.respond(503):
        statuses = [
            requests.post(api.url, body, timeout=DEADLINE_S).status_code for body in ("x", bytes(20 * MIB))
        ]
    assert (statuses, received) == ([503, 503], [])


def test_an_http_status_is_not_sent_to_another_protocol(ends):
    with pytest.raises(FaultNotApplied, match="HTTP/1"), ends.link.respond(503):
        ends.pair()


def test_memory_does_not_grow_with_the_bytes_that_are_searched(make_ends):
    with closing(ServerLinks()) as links, ExitStack() as fixture:
        ends = make_ends(lambda address: fixture.enter_context(links.open(address)))
        client, server = ends.pair()
        before = psutil.Process(links.pid).memory_info().rss
        with ends.link.cut("reset", matching="the end"), ThreadPoolExecutor(1) as pool:
            sending = pool.submit(lambda: [client.sendall(bytes(MIB)) for _ in range(128)])
            for _ in range(128):
                assert len(receive(server, MIB)) == MIB
            sending.result()
            growth = psutil.Process(links.pid).memory_info().rss - before
            client.sendall(b"the end")
            assert_reset(client)
    assert growth < 8 * MIB


@pytest.mark.parametrize(
    ("call", "named"),
    [
        (lambda link: link.cut("blackhole", matching="x"), "lose_replies"),
        (lambda link: link.cut("refuse", times=1), "lose_replies"),
        (lambda link: link.cut("reset", times=0), "times"),
        (lambda link: link.cut("reset", times=True), "times"),
        (lambda link: link.cut("reset", after=-1), "after"),
        (lambda link: link.cut("reset", matching=""), "matching"),
        (lambda link: link.cut("reset", matching=7), "matching"),
        (lambda link: link.cut("hold", reset=True), "reset=True"),
        (lambda link: link.cut("blackhole", direction="replies"), "direction="),
        (lambda link: link.cut("hold", direction="up"), "'up'"),
        (lambda link: link.cut("loss(5)"), "netns=True"),
        (lambda link: link.respond(99), "status"),
        (lambda link: link.respond(503, headers={"X": "a\r\nb"}), "headers"),
        (lambda link: link.respond(503, body=bytes(MIB)), "body"),
        (lambda link: link.flap(down_s=0, up_s=1), "down_s"),
        (lambda link: link.flap(down_s=1, up_s=float("nan")), "up_s"),
    ],
)
def test_invalid_arguments_are_refused_in_one_line_and_cut_nothing(ends, call, named):
    with pytest.raises(ValueError, match=named) as error:
        call(ends.link)
    assert "\n" not in str(error.value)
    exchange(*ends.pair())
