"""The parsers do not depend on how the bytes are cut into chunks, and survive any bytes."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cutheal.harness.network.protocols.commands import CommandEffect, WireProtocol
from cutheal.harness.network.protocols.conversation import Conversation
from cutheal.harness.network.protocols.exchange import Exchange
from cutheal.harness.network.protocols.http1 import path_template


def postgresql(kind, body=b""):
    return kind + (len(body) + 4).to_bytes(4) + body


def mysql(sequence_number, body):
    return len(body).to_bytes(3, "little") + bytes([sequence_number]) + body


MYSQL_8_CAPABILITIES = (1 << 9 | 1 << 24 | 1 << 27).to_bytes(4, "little")
"""The 4.1 protocol, no EOF packets, and query attributes."""
MYSQL_8_GREETING = b"\n8.0\0" + bytes(13) + MYSQL_8_CAPABILITIES[:2] + bytes(3) + MYSQL_8_CAPABILITIES[2:]

OPENINGS = {
    "Redis": [b"*1\r\n$4\r\nPING\r\n", b"+PONG\r\n"],
    "PostgreSQL": [postgresql(b"", b"\0\3\0\0\0"), postgresql(b"R", bytes(4)) + postgresql(b"Z", b"I")],
    "MySQL": [
        *(b"", mysql(0, MYSQL_8_GREETING)),
        *(mysql(1, MYSQL_8_CAPABILITIES + bytes(40)), mysql(2, b"\1\3") + mysql(3, bytes(7))),
    ],
    "HTTP": [b"GET / HTTP/1.1\r\n\r\n", b"HTTP/1.1 204 No Content\r\n\r\n"],
    "memcached": [b"get a\r\n", b"END\r\n"],
}
"""For each protocol, the client's and the server's first bytes, alternately."""

EXCHANGES = {
    "Redis": (
        "GET+LRANGE",
        b"*2\r\n$3\r\nget\r\n$2\r\n\r\n\r\nLRANGE a 0 1\r\n",
        b">2\r\n$10\r\ninvalidate\r\n_\r\n|1\r\n+a\r\n:1\r\n$1\r\n-\r\n*2\r\n%1\r\n+a\r\n,1.5\r\n=5\r\ntxt:a\r\n",
    ),
    "PostgreSQL": (
        "DELETE a",
        postgresql(b"P", b"s\0DELETE FROM a\0\0\0")
        + postgresql(b"B", b"\0s\0" + bytes(6))
        + postgresql(b"E", bytes(5))
        + postgresql(b"S"),
        postgresql(b"1") + postgresql(b"2") + postgresql(b"C", b"DELETE 1\0") + postgresql(b"Z", b"I"),
    ),
    "MySQL": (
        "SELECT a",
        mysql(0, b"\3\0\1SELECT n FROM a"),
        mysql(1, b"\1") + mysql(2, b"\3def") + mysql(3, b"\0") + mysql(4, b"\xfe\0\0\2\0\0\0"),
    ),
    "HTTP": (
        "PUT /a",
        b"PUT /a HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n2;x\r\n\r\n\r\n0\r\nTrailer: a\r\n\r\n",
        b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok",
    ),
    "memcached": ("SET+GET", b"set a 0 0 2 noreply\r\n\r\n\r\nget a\r\n", b"VALUE a 0 3\r\nEND\r\nEND\r\n"),
}


def opened(protocol):
    conversation = Conversation()
    for request, reply in zip(OPENINGS[protocol][::2], OPENINGS[protocol][1::2], strict=True):
        if request:
            conversation.feed_request(request, Exchange())
        conversation.feed_reply(reply)
    return conversation


@pytest.mark.parametrize("protocol", EXCHANGES)
def test_one_byte_at_a_time_gives_the_same_commands_and_ends_the_reply_at_its_last_byte(protocol):
    label, request, reply = EXCHANGES[protocol]
    whole, bytewise, conversation = Exchange(), Exchange(), opened(protocol)
    opened(protocol).feed_request(request, whole)
    for byte in request:
        conversation.feed_request(bytes([byte]), bytewise)
    assert conversation.parser.is_request_complete
    for byte in reply:
        assert bytewise.owed_replies
        conversation.feed_reply(bytes([byte]))
    assert (bytewise.label, bytewise.commands, bytewise.digest) == (label, whole.commands, whole.digest)
    assert (bytewise.owed_replies, bytewise.reply.is_error) == (0, False)
    assert conversation.parser.protocol == protocol


@settings(deadline=None)
@given(st.sampled_from(sorted(EXCHANGES)), st.booleans(), st.integers(0, 100), st.binary(min_size=1))
def test_corrupt_bytes_raise_nothing(protocol, is_in_request, offset, garbage):
    _, request, reply = EXCHANGES[protocol]
    conversation = opened(protocol)
    if is_in_request:
        request = request[:offset] + garbage + request[offset:]
    else:
        reply = reply[:offset] + garbage + reply[offset:]
    conversation.feed_request(request, Exchange())
    conversation.feed_reply(reply)
    assert conversation.parser.protocol in (protocol, WireProtocol.UNKNOWN)


def test_connection_is_split_by_turn_after_an_upgrade():
    conversation, exchange = Conversation(), Exchange()
    conversation.feed_request(b"GET /chat HTTP/1.1\r\nUpgrade: websocket\r\n\r\n", Exchange())
    conversation.feed_reply(b"HTTP/1.1 101 Switching Protocols\r\n\r\n")
    conversation.feed_request(b"\x81\x00", exchange)
    assert (exchange.label, exchange.owed_replies) == ("bytes", 1)
    conversation.feed_reply(b"\x81\x00")
    assert (exchange.owed_replies, conversation.parser.is_request_complete) == (0, True)


@pytest.mark.parametrize(
    ("target", "template"),
    [
        ("/api/v2/orders/17/line-items?token=a", "/api/v2/orders/{id}/line-items"),
        ("/users/0b0e6f0a-8f5e-4d0e-9a53-1c2f3e4d5a6b/getProfile", "/users/{id}/getProfile"),
        ("/hooks/XkQzRtWpLmNvBcXs", "/hooks/{id}"),
        ("/users/ann@shop.example", "/users/{id}"),
        ("http://user:secret@shop.example/index/_search", "/index/_search"),
    ],
)
def test_identifiers_and_secrets_are_removed_from_paths(target, template):
    assert path_template(target) == template


@pytest.mark.parametrize(
    ("request_line", "label", "effect"),
    [
        ("POST /bucket?uploads", "POST /bucket?uploads", CommandEffect.WRITE),
        ("POST /bucket?uploadId=7&s3cr3t", "POST /bucket?uploadId", CommandEffect.UNKNOWN),
        ("POST /bucket?delete", "POST /bucket?delete", CommandEffect.UNKNOWN),
        ("POST /index/_search?size=1", "POST /index/_search?size", CommandEffect.UNKNOWN),
        ("GET /orders?page=2", "GET /orders", CommandEffect.READ),
    ],
)
def test_write_is_labeled_with_the_names_in_its_query(request_line, label, effect):
    exchange = Exchange()
    Conversation().feed_request(f"{request_line} HTTP/1.1\r\n\r\n".encode(), exchange)
    assert (exchange.label, exchange.effect) == (label, effect)
