"""The names and the ends of HTTP/2 requests."""

import hpack

from cutheal.harness.network.protocols.commands import CommandEffect, WireProtocol
from cutheal.harness.network.protocols.conversation import Conversation
from cutheal.harness.network.protocols.exchange import Exchange
from cutheal.harness.network.protocols.http2 import PREFACE

DATA, HEADERS, SETTINGS, END_STREAM, END_HEADERS = 0, 1, 4, 1, 4
CHARGE = {":method": "POST", ":path": "/bank.Bank/Charge", "content-type": "application/grpc"}


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


def send(conversation: Conversation, data: bytes) -> Exchange:
    exchange = Exchange()
    conversation.feed_request(data, exchange)
    return exchange


def test_a_method_keeps_its_name_when_the_header_table_abbreviates_it() -> None:
    conversation, encoder = Conversation(), hpack.Encoder()
    conversation.feed_reply(frame(SETTINGS, 0, 0))
    assert send(conversation, PREFACE + frame(SETTINGS, 0, 0)).effect is CommandEffect.HANDSHAKE
    first, second = (
        send(
            conversation,
            frame(HEADERS, END_HEADERS, stream, encoder.encode(CHARGE))
            + frame(DATA, END_STREAM, stream, b"5"),
        )
        for stream in (1, 3)
    )
    assert (first.label, second.label, second.digest) == ("gRPC /bank.Bank/Charge", first.label, first.digest)
    conversation.feed_reply(frame(HEADERS, END_HEADERS, 1) + frame(DATA, 0, 3, b"ok"))
    assert (first.owed_replies, second.owed_replies) == (1, 0)


def test_a_request_with_a_body_is_not_complete_after_its_headers() -> None:
    conversation = Conversation()
    send(conversation, PREFACE + frame(HEADERS, END_HEADERS, 1, hpack.Encoder().encode(CHARGE)))
    assert not conversation.parser.is_request_complete


def test_a_path_shows_no_identifier() -> None:
    headers = hpack.Encoder().encode({":method": "GET", ":path": "/users/ann@example.test"})
    exchange = send(Conversation(), PREFACE + frame(HEADERS, END_HEADERS | END_STREAM, 1, headers))
    assert (exchange.label, exchange.effect) == ("GET /users/{id}", CommandEffect.READ)


def test_a_malformed_header_block_ends_the_parsing() -> None:
    conversation = Conversation()
    send(conversation, PREFACE + frame(HEADERS, END_HEADERS, 1, b"\xff\xff"))
    assert conversation.parser.protocol is WireProtocol.UNKNOWN
