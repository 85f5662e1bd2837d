"""Messages are shown by their start, and never with their credentials."""

import pytest

from cutheal.harness.link.proxy.commands import Message
from cutheal.harness.link.proxy.transcript import Transcript
from cutheal.harness.network.forwarding.preview import preview


def message(head, time_ns=0):
    return Message(time_ns, connection=1, is_request=True, head=head, size_bytes=len(head))


@pytest.mark.parametrize(
    ("head", "shown"),
    [
        (b"*3\r\n$6\r\nINCRBY\r\n$6\r\nvisits\r\n$1\r\n1\r\n", "INCRBY visits 1"),
        (b":2\r\n", ":2"),
        (b"POST /orders HTTP/1.1\r\nHost: shop\r\n\r\n", "POST /orders"),
        (b"HTTP/1.1 201 Created\r\nServer: shop\r\n\r\n", "HTTP/1.1 201 Created"),
        (b"Q\0\0\0\x0bCOMMIT\0", "COMMIT"),
        (b"P\0\0\0\x14s1\0SELECT $1\0\0\0", "SELECT $1"),
        (b"C\0\0\0\x0fINSERT 0 1\0Z\0\0\0\x05I", "INSERT 0 1"),
        (b"\x09\0\0\0\x03SELECT 1", "SELECT 1"),
        (b"PUB orders 3\r\ntea\r\n", "PUB orders 3"),
        (b"\x17\x03\x03\0\x02ab", "7 bytes of TLS"),
        (b"*1\r\n$4\r\n\x1b[2J\r\n", "\\x1b[2J"),
    ],
)
def test_common_protocols_are_readable(head, shown):
    assert preview(message(head)) == shown


@pytest.mark.parametrize(
    "head",
    [
        b"*2\r\n$4\r\nAUTH\r\n$6\r\nsesame\r\n",
        b"*5\r\n$5\r\nhello\r\n$1\r\n3\r\n$4\r\nauth\r\n$4\r\nshop\r\n$6\r\nsesame\r\n",
        b"CONFIG SET requirepass sesame\r\n",
        b"GET /?key=sesame HTTP/1.1\r\nAuthorization: Bearer sesame\r\n\r\n",
        b"GET http://shop:sesame@db/ HTTP/1.1\r\n\r\n",
        b"p\0\0\0\x0bsesame\0",
        b"Q\0\0\0\x30ALTER ROLE shop PASSWORD 'sesame'\0",
        b'CONNECT {"user":"shop","pass":"sesame"}\r\n',
        b"\x01\0\0\0\0\0\x24\0\x0a\0\x0b\x05PLAIN\0\0\0\x0c\0shop\0sesame",
        b"\x10\x1a\0\x04MQTT\x04\xc2\0\x3c\0\0\0\x04shop\0\x06sesame",
        b"sesame\r\n",
    ],
)
def test_credentials_are_left_out(head):
    assert "sesame" not in preview(message(head))


def test_the_transcript_keeps_the_messages_around_a_fault_and_the_last_ones():
    transcript = Transcript()
    for time_ns in range(100_000):
        transcript.add(message(b"", time_ns))
        if time_ns == 5000:
            transcript.keep_surrounding_messages()
    assert [kept.time_ns for kept in transcript.since(0)] == [*range(4961, 5041), *range(99_960, 100_000)]
