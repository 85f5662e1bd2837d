"""The HTTP layer of the API: keep-alive, pipelining, chunked bodies and malformed requests."""

from tests.network.proxies.contract.backend import Server
from tests.network.proxies.contract.peers import Peer

VERSION = b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n"
REQUEST_ID = "x-toxiproxy-request-id"


def head_and_body(peer: Peer) -> tuple[bytes, bytes]:
    """Read one response. Without a Content-Length, it has no body."""
    head = peer.read_through(b"\r\n\r\n")
    sizes = [
        line.split(b":")[1] for line in head.split(b"\r\n") if line.lower().startswith(b"content-length:")
    ]
    return head, peer.read_exactly(int(sizes[0])) if sizes else b""


def expect_status(peer: Peer, status: int) -> bytes:
    """Read one response, assert its status, and return its body."""
    head, body = head_and_body(peer)
    assert head.startswith(b"HTTP/1.1 %d " % status), head
    return body


def every_routed_response_has_a_unique_request_id(server: Server) -> None:
    """TestRequestId. This includes errors."""
    responses = [
        server.request("GET", "/version"),
        server.request("GET", "/proxies/none"),
        server.request("POST", "/proxies"),
    ]
    ids = {response.headers[REQUEST_ID] for response in responses}
    assert len(ids) == len(responses)
    assert all(ids)


def browsers_get_403(server: Server) -> None:
    """TestBrowserGets403 and TestNonBrowserGets200. This applies only to routes that exist."""
    for agent, route, status in (
        (b"Mozilla/5.0 (X11)", b"GET /proxies", 403),
        (b"Mozilla/5.0", b"GET /nothing", 404),
        (b"Mozilla/5.0", b"PUT /version", 405),
        (b"python-requests/2", b"GET /proxies", 200),
        (b"Opera Mozilla/5.0", b"GET /proxies", 200),
        (b"", b"GET /proxies", 200),
        (b"mozilla/5.0", b"GET /proxies", 200),
    ):
        peer = server.send_raw(route + b" HTTP/1.1\r\nHost: x\r\nUser-Agent: " + agent + b"\r\n\r\n")
        assert expect_status(peer, status) == b"User agent not allowed\n" or status != 403


def keep_alive_survives_errors_and_unread_bodies(server: Server) -> None:
    server.add_proxy()
    peer = server.send_raw(VERSION)
    expect_status(peer, 200)
    for request, status in (
        (b"GET /proxies/none HTTP/1.1\r\nHost: x\r\n\r\n", 404),
        (b"GET /nothing HTTP/1.1\r\nHost: x\r\n\r\n", 404),
        (b"PUT /version HTTP/1.1\r\nHost: x\r\n\r\n", 405),
        (b"POST /proxies HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n{}", 400),
        (b"POST /nothing HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello", 404),
        (b"POST /proxies/none HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello", 404),
        (b"GET /version HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello", 200),
        (b"DELETE /proxies/p HTTP/1.1\r\nHost: x\r\n\r\n", 204),
    ):
        peer.send(request)
        expect_status(peer, status)
    peer.send(VERSION)
    expect_status(peer, 200)


def pipelined_responses_keep_their_order(server: Server) -> None:
    """Our own client sends 64 requests at once."""
    server.add_proxy()
    calls = [b'{"upstream": "127.0.0.1:%d"}' % number for number in range(1, 65)]
    pipelined = b"".join(
        b"PATCH /proxies/p HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n" % len(body) + body
        for body in calls
    )
    peer = server.send_raw(pipelined)
    for number in range(1, 65):
        assert b'"upstream":"127.0.0.1:%d"' % number in expect_status(peer, 200)
    for start in range(0, len(pipelined), 97):
        peer.send(pipelined[start : start + 97])
    for number in range(1, 65):
        assert b'"upstream":"127.0.0.1:%d"' % number in expect_status(peer, 200)


def a_request_may_arrive_byte_by_byte(server: Server) -> None:
    server.add_proxy()
    peer = server.connect(server.api.api_address)
    for byte in b'PATCH /proxies/p HTTP/1.1\r\nHost: x\r\nContent-Length: 18\r\n\r\n{"enabled": false}':
        peer.send(bytes([byte]))
    assert b'"enabled":false' in expect_status(peer, 200)


def a_request_body_may_be_chunked(server: Server) -> None:
    """Extensions and trailers are accepted, and the next request is parsed correctly."""
    server.add_proxy()
    head = b"PATCH /proxies/p HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"
    peer = server.send_raw(head + b'a;x=y\r\n{"enabled"\r\n8\r\n: false}\r\n0\r\nA: b\r\n\r\n' + VERSION)
    assert b'"enabled":false' in expect_status(peer, 200)
    expect_status(peer, 200)


def expect_100_continue_is_honored(server: Server) -> None:
    """curl sends this header with long bodies."""
    server.add_proxy()
    peer = server.send_raw(
        b"PATCH /proxies/p HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 18\r\n\r\n"
    )
    expect_status(peer, 100)
    peer.send(b'{"enabled": false}')
    expect_status(peer, 200)


def malformed_and_final_requests_close_the_connection(server: Server) -> None:
    get, post = b"GET /version HTTP/1.1\r\n", b"POST /proxies HTTP/1.1\r\nHost: x\r\n"
    for status, request in (
        (200, get + b"Host: x\r\nConnection: close"),
        (200, b"GET /version HTTP/1.0"),
        (400, b"hello"),
        (400, b"\x00\x01\x02"),
        (400, b"GET /version"),
        (400, get[:-2]),
        (400, get + b"Host: a\r\nHost: b"),
        (400, get + b"Host: x\r\nno colon"),
        (400, get + b"Host: x\r\nA : b"),
        (400, b"GET /proxies/a b HTTP/1.1\r\nHost: x"),
        (400, b"GET /proxies/%zz HTTP/1.1\r\nHost: x"),
        (400, post + b"Content-Length: abc"),
        (400, post + b"Content-Length: -1"),
        (400, post + b"Content-Length: 2\r\nContent-Length: 3"),
        (400, post + b"Transfer-Encoding: chunked\r\n\r\nzz"),
        (501, post + b"Transfer-Encoding: gzip"),
        (505, b"GET /version HTTP/3.7\r\nHost: x"),
    ):
        response = server.send_raw(request + b"\r\n\r\n").read_until_eof()
        assert response.split(b" ", 2)[1] == b"%d" % status, f"{request!r}: {response!r}"
    server.assert_alive()


def accepts_50_kb_of_headers(server: Server) -> None:
    expect_status(server.send_raw(VERSION[:-2] + b"A: %s\r\n\r\n" % (b"x" * 50_000)), 200)


def abandoned_requests_have_no_effect(server: Server) -> None:
    server.send_raw(b"POST /proxies HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{").close()
    server.send_raw(b"POST /proxies HT").close()
    server.send_raw(b"POST /proxies HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n").close_with_reset()
    server.assert_alive()
    assert server.request_ok("GET", "/proxies") == {}
