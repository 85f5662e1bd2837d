"""`matching=`, `after=` and `times=` on cuts between hosts."""

import re
import socket
import time

import pytest

from cutheal import FaultNotApplied, Unsupported
from tests.cluster.triggers.traffic import assert_silent, connect, received, request, tell

OK = b"ok\n"


def test_a_lost_request_is_never_delivered_and_its_retry_is(shared, mark):
    with connect(shared) as client, connect(shared) as retrying:
        with shared.cut("app", "s1", "lose_requests", matching="INCR") as fault:
            assert request(client, "GET") == OK
            client.sendall(b"INCR first\n")
            assert_silent(client)
            assert request(retrying, "INCR again") == OK
        with pytest.raises(ConnectionResetError):
            client.recv(100)
        assert request(retrying, "GET") == OK
    assert fault.hits == 1
    assert received(shared["s1"], mark) == ["GET", "INCR again", "GET"]


def test_a_request_whose_reply_is_lost_is_executed_once(shared, mark):
    with connect(shared) as client:
        with shared.cut("app", "s1", "lose_replies", matching=re.compile(r"^INCR \d")) as fault:
            assert request(client, "not INCR 1") == OK
            client.sendall(b"INCR 2\n")
            shared["s1"].log.wait_for("got INCR 2", mark)
            assert_silent(client)
        with pytest.raises(ConnectionResetError):
            client.recv(100)
    assert (fault.hits, fault.had_no_effect) == (1, False)
    assert received(shared["s1"], mark) == ["not INCR 1", "INCR 2"]


def test_losing_a_reply_that_never_comes_has_no_effect(shared, mark):
    with connect(shared) as client, shared.cut("app", "s1", "lose_replies", matching="quiet") as fault:
        client.sendall(b"quiet\n")
        shared["s1"].log.wait_for("got quiet", mark)
    assert fault.had_no_effect


@pytest.mark.parametrize(
    ("selection", "delivered"),
    [({"after": 1, "times": 2}, "03"), ({"after": 2, "times": "all"}, "01"), ({"times": 1}, "123")],
)
def test_after_and_times_count_requests_across_connections(shared, mark, selection, delivered):
    with shared.cut("app", "s1", "reset", **selection):
        for number in "0123":
            with connect(shared) as client:
                if number in delivered:
                    assert request(client, number) == OK
                else:
                    with pytest.raises(ConnectionResetError):
                        request(client, number)
    assert received(shared["s1"], mark) == list(delivered)


def test_a_pattern_is_found_across_segments(shared, mark):
    with connect(shared) as client, shared.cut("app", "s1", "lose_requests", matching="COMMIT") as fault:
        for piece in (b"CO", b"MM", b"IT\n"):
            client.sendall(piece)
            shared.links.matrix()  # The switch handles every packet that was sent before a command.
        assert_silent(client)
    assert fault.hits == 1
    assert not any("COMMIT" in line for line in received(shared["s1"], mark))


@pytest.mark.parametrize("background", ["slow(1)", "duplicate(100)", "loss(3)"])
def test_a_large_request_matches_once_whatever_happens_to_its_segments(shared, background):
    """`slow` leaves segmentation offload on. The others turn it off, and repeat segments."""
    text = "x" * 70_000 + "NEEDLE" + "x" * 5_000 + "NEEDLE"
    with (
        shared.cut("app", "s1", background),
        shared.cut("app", "s1", "reset", matching="NEEDLE", after=2),
        connect(shared) as client,
    ):
        assert [request(client, text), request(client, text)] == [OK, OK]
        with pytest.raises(ConnectionError):
            request(client, text)


def test_a_retransmission_is_not_another_request(shared, mark):
    with connect(shared) as client, shared.cut("app", "s1", "reset", matching="INCR", after=2):
        with shared.cut("s1", "app"):  # Without ACKs, the client sends the segment again.
            client.sendall(b"INCR 1\n")
            assert_silent(client)
        assert client.recv(100) == OK
        assert request(client, "INCR 2") == OK
        with pytest.raises(ConnectionResetError):
            request(client, "INCR 3")
    assert received(shared["s1"], mark) == ["INCR 1", "INCR 2"]


def test_a_held_request_arrives_at_the_heal_with_what_follows_it(shared, mark):
    with connect(shared) as client, connect(shared) as other:
        with shared.cut("app", "s1", "hold", matching="first"):
            client.sendall(b"quiet first\n")
            assert_silent(client)
            client.sendall(b"second\n")
            assert request(other, "overtakes") == OK
        assert client.recv(100) == OK
    assert received(shared["s1"], mark) == ["overtakes", "quiet first", "second"]


def test_a_retransmission_does_not_overtake_a_slow_request(shared):
    with (
        connect(shared) as client,
        shared.cut("app", "s1", "slow(600)", matching="INCR", direction="requests"),
    ):
        started = time.monotonic()
        assert request(client, "INCR") == OK
        assert time.monotonic() - started >= 0.6


@pytest.mark.parametrize(
    ("kind", "keywords"),
    [
        ("hold", {"times": 1, "direction": "replies"}),
        ("hold", {"direction": "requests"}),
        ("reset", {"times": 1, "direction": "requests"}),
    ],
)
def test_a_direction_that_would_be_ignored_is_rejected(shared, kind, keywords):
    with pytest.raises(ValueError, match="direction"):
        shared.cut("app", "s1", kind, **keywords)


@pytest.mark.parametrize("padding", [0, 1468, 5000], ids=["whole", "across fragments", "in a later fragment"])
def test_each_datagram_is_a_request(shared, mark, padding):
    with (
        connect(shared, kind=socket.SOCK_DGRAM) as client,
        shared.cut("app", "s1", "lose_requests", matching="gossip", after=1) as fault,
    ):
        for number in range(3):
            client.send(b"." * padding + b"gossip %d" % number)
        assert [client.recv(100)[-1:], client.recv(100)[-1:]] == [b"0", b"2"]
    assert fault.hits == 1
    assert [line[-1] for line in received(shared["s1"], mark)] == ["0", "2"]


def test_a_held_datagram_is_overtaken_by_the_next(shared):
    with connect(shared, kind=socket.SOCK_DGRAM) as client:
        with shared.cut("app", "s1", "hold", matching="stale"):
            client.send(b"stale")
            client.send(b"fresh")
            assert client.recv(100) == b"ok fresh"
        assert client.recv(100) == b"ok stale"


def test_only_the_reply_to_the_selected_datagram_is_lost(shared, mark):
    with connect(shared, kind=socket.SOCK_DGRAM) as client, shared.cut("app", "s1", "lose_replies", times=1):
        client.send(b"one")
        shared["s1"].log.wait_for("got one", mark)
        assert_silent(client)
        client.send(b"two")
        assert client.recv(100) == b"ok two"


def test_an_isolation_selects_requests_between_nodes(shared, mark):
    s1, s2 = shared.nodes
    sender_mark = s2.log.mark()
    with shared.isolate(s1, "reset", matching="vote") as fault:
        tell(s2, "forward s1 vote")
        s2.log.wait_for("the peer is gone", sender_mark)
    assert received(s1, mark) == []
    assert fault.full_description == (
        "isolate s1 (reset for the first request matching 'vote'): affected 1 request"
    )


def test_a_cut_that_hits_nothing_lists_what_passed_without_secrets(shared):
    with connect(shared) as client:
        fault = shared.cut("app", "s1", "reset", matching="INCR")
        request(client, "AUTH hunter2")
        with pytest.raises(FaultNotApplied) as raised:
            fault.heal()
    assert "app -> s1: AUTH" in str(raised.value)
    assert "hunter2" not in str(raised.value)
    assert shared.links.no_faults_active()


def test_another_port_is_not_selected(shared):
    with connect(shared) as client:
        shared.cut("app", "s1", "reset", times=1, port=7001)
        assert request(client, "INCR") == OK
        with pytest.raises(FaultNotApplied):
            shared.heal()


@pytest.mark.parametrize(
    "arguments", [{"matching": "x"}, {"cut": "reset", "times": 0}, {"cut": "reset", "matching": ""}]
)
def test_an_invalid_selection_is_refused(shared, arguments):
    with pytest.raises(ValueError, match=r"matching|times"):
        shared.cut("app", "s1", **arguments)
    assert shared.links.no_faults_active()


def test_proxy_links_refuse_to_look_at_messages(cluster):
    with pytest.raises(Unsupported, match="netns=True"):
        cluster.cut("s1", "s2", "reset", matching="x")
    with pytest.raises(Unsupported, match="netns=True"):
        cluster.on_message("x")


def test_a_tls_handshake_is_not_counted_as_a_request(shared, mark):
    """The recorder replies to each line, as a TLS server replies to each flight of records."""
    hello, finished, data = (bytes([record_type, 3, 3, 0, 2]) + b"x\n" for record_type in (22, 23, 23))
    with shared.cut("app", "s1", "reset", times=1), connect(shared) as client:
        for record in (hello, finished):
            client.sendall(record)
            assert client.recv(100) == OK
        client.sendall(data)
        with pytest.raises(ConnectionResetError):
            client.recv(100)
    assert len(received(shared["s1"], mark)) == 2


def test_a_cut_without_a_hit_is_kept_for_the_end_of_the_test_if_its_block_raises(shared):
    with pytest.raises(KeyError), shared.cut("app", "s1", "reset", matching="never sent"):
        raise KeyError
    [message] = shared.parts.faults.take_untested()
    assert "never sent" in message
