"""The embedded backend parses requests that arrive in any pieces, and rejects malformed ones."""

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from cutheal.harness.network.proxies.embedded.http_codec import (
    REQUEST_MAX_BYTES,
    ApiRequest,
    ApiResponse,
    RequestParser,
    encode_response,
)

GET = b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n"
POST = b"POST /proxies HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\n\r\nbody"
CHUNKED = (
    b"POST /proxies HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"
    b"2;note=1\r\nbo\r\n2\r\ndy\r\n0\r\nTrailer: x\r\n\r\n"
)


def parser_fed(*pieces: bytes) -> RequestParser:
    requests = RequestParser()
    for piece in pieces:
        requests.feed(piece)
    return requests


def parse_all(*pieces: bytes) -> list[ApiRequest]:
    requests = parser_fed(*pieces)
    assert not requests.error_status
    return list(requests.complete)


def test_a_request_is_parsed_with_its_path_headers_and_body() -> None:
    (request,) = parse_all(
        b"POST /proxies/a%20b?x=1 HTTP/1.1\r\nHost: x\r\nUser-Agent: me\r\nContent-Length: 2\r\n\r\n{}"
    )
    assert (request.method, request.path, request.body) == ("POST", "/proxies/a b", b"{}")
    assert request.user_agent == "me"
    assert request.keeps_alive
    for head, keeps in (
        (b"GET / HTTP/1.1\r\nHost: x\r\nConnection: Close", False),
        (b"GET / HTTP/1.0\r\nConnection: keep-alive", True),
        (b"GET / HTTP/1.0", False),
    ):
        assert parse_all(head + b"\r\n\r\n")[0].keeps_alive is keeps
    upgrade = GET[:-2] + b"Connection: Upgrade\r\nUpgrade: h2c\r\n\r\n"  # `curl --http2` sends this
    assert [request.path for request in parse_all(upgrade + GET)] == ["/version"] * 2


@given(st.lists(st.integers(0, len(GET + CHUNKED + POST)), max_size=6))
def test_splitting_the_input_anywhere_gives_the_same_requests(cuts: list[int]) -> None:
    stream = GET + CHUNKED + POST
    edges = [0, *sorted(cuts), len(stream)]
    requests = parse_all(*[stream[a:b] for a, b in pairwise(edges)])
    assert [request.body for request in requests] == [b"", b"body", b"body"]


@given(st.lists(st.binary(max_size=60), max_size=8))
def test_any_bytes_are_requests_or_malformed(pieces: list[bytes]) -> None:
    assert parser_fed(*pieces).error_status in {None, *range(400, 600)}


@given(st.binary(max_size=40), st.integers(0, len(CHUNKED)), st.integers(0, 5))
def test_a_corrupted_request_parses_or_gets_an_error_status(noise: bytes, at: int, drop: int) -> None:
    """Input that is almost HTTP is what breaks parsers."""
    assert parser_fed(CHUNKED[:at] + noise + CHUNKED[at + drop :], GET).error_status in {
        None,
        *range(400, 600),
    }


def test_each_malformed_request_gets_its_error_status() -> None:
    for text, status in (
        (b"\x16\x03\x01\x00\xa5\x01\r\n\r\n", 400),
        (b"GET /version HTTP/1.1\r\n\r\n", 400),
        (b"GET /%zz HTTP/1.1\r\nHost: x\r\n\r\n", 400),
        (b"GET / HTTP/1.1\r\nHost: x\r\nno colon\r\n\r\n", 400),
        (b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: -1\r\n\r\n", 400),
        (b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n", 400),
        (b"POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n", 400),
        (b"POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: gzip\r\n\r\n", 501),
        (b"GET / HTTP/3.0\r\nHost: x\r\n\r\n", 505),
        (b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9000000\r\n\r\n" + b"a" * REQUEST_MAX_BYTES, 413),
        (b"GET / HTTP/1.1\r\nX: " + b"a" * REQUEST_MAX_BYTES, 431),
    ):
        requests = parser_fed(GET, text, GET)
        assert (text[:50], len(requests.complete), requests.error_status) == (text[:50], 1, status)


def test_every_response_except_204_has_a_content_length() -> None:
    head, body = encode_response(ApiResponse(200, b"hello", "text/plain", (("X", "y"),)), closes=True).split(
        b"\r\n\r\n"
    )
    start, *headers = head.split(b"\r\n")
    assert (start, body) == (b"HTTP/1.1 200 OK", b"hello")
    assert {b"Content-Type: text/plain", b"Content-Length: 5", b"X: y", b"Connection: close"} < set(headers)
    assert b"Content-Length" not in encode_response(ApiResponse(204), closes=False)
