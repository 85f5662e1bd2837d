"""A fault that waits for a message is active before the message is delivered."""

import asyncio
import re
import socket

import pytest

from cutheal import FaultNotApplied
from cutheal.harness.network.namespaces.message_watch import MessageWatch
from tests.cluster.triggers.traffic import assert_silent, connect, received, request, tell


def test_a_killed_receiver_never_records_the_message(shared, mark):
    s1, s2 = shared.nodes
    for number in range(5):
        sender_mark = s2.log.mark()
        with shared.on_message("COMMIT", source=s2).kill() as fault:
            tell(s2, f"forward s1 PREPARE {number}")
            s2.log.wait_for("the peer replied", sender_mark)
            tell(s2, "forward s1 COMMIT")
            fault.wait()
            assert (fault.node, s1.condition) == ("s1", "killed")
            s2.log.wait_for("the peer (is gone|replied b'')", sender_mark)
        assert s1.is_running
    assert received(s1, mark) == [f"PREPARE {number}" for number in range(5)]


def test_a_paused_receiver_records_the_message_only_when_it_resumes(shared, mark):
    with connect(shared) as client:
        with shared.on_message("COMMIT").pause() as fault:
            client.sendall(b"COMMIT\n")
            fault.wait()
            assert_silent(client)
            assert received(shared["s1"], mark) == []
        assert client.recv(100) == b"ok\n"


def test_a_partition_drops_the_datagram_that_triggers_it_and_those_behind_it(shared, mark):
    with connect(shared, kind=socket.SOCK_DGRAM) as client:
        with shared.on_message("vote", after=2).partition(["app"], ["s1"]) as fault:
            for number in range(6):
                client.send(b"vote %d" % number)
            fault.wait()
        client.send(b"healed")
        shared["s1"].log.wait_for("healed", mark)
    assert received(shared["s1"], mark) == ["vote 0", "vote 1", "healed"]


def test_a_message_of_a_killed_sender_still_arrives_but_only_afterwards(shared, mark):
    s1, s2 = shared.nodes
    with shared.on_message("COMMIT", target=s1, source=s2).kill(s2) as fault:
        recorded_when_killed = []

        def watch(_node):
            recorded_when_killed.append(received(s1, mark))

        s2.watchers.append(watch)
        tell(s2, "forward s1 COMMIT")
        fault.wait()
        s2.watchers.remove(watch)
        s1.log.wait_for("got COMMIT", mark)
    assert recorded_when_killed == [[]]


def test_matches_are_counted_on_a_stream_without_replies_and_across_segments(shared, mark):
    with connect(shared) as client, shared.on_message("append", after=2).isolate() as fault:
        client.sendall(b"quiet append 1\nquiet append 2\nquiet app")
        shared["s1"].log.wait_for("append 2", mark)
        assert not fault.has_started
        client.sendall(b"end 3\n")
        fault.wait()
        assert received(shared["s1"], mark) == ["quiet append 1", "quiet append 2"]
    shared["s1"].log.wait_for("append 3", mark)  # TCP retransmits it after the heal.


def test_a_reply_can_be_the_message(shared, mark):
    with connect(shared) as client:
        with shared.on_message("ok", source="s1", target="app").cut("s1", "app") as fault:
            client.sendall(b"INCR\n")
            fault.wait()
            assert_silent(client)
        assert client.recv(100) == b"ok\n"
    assert received(shared["s1"], mark) == ["INCR"]


def test_a_message_that_another_cut_drops_triggers_nothing(shared):
    with connect(shared, kind=socket.SOCK_DGRAM) as client, shared.cut("app", "s1"):
        fault = shared.on_message("vote").kill()
        client.send(b"vote")
        with pytest.raises(FaultNotApplied):
            fault.heal()


def test_a_message_that_never_came_is_an_error_that_lists_the_others(shared):
    with connect(shared) as client:
        fault = shared.on_message("COMMIT").kill()
        request(client, "PREPARE 1")
        with pytest.raises(FaultNotApplied, match="app -> s1: PREPARE 1"):
            fault.wait(within_s=0.05)
        assert request(client, "COMMIT") == b"ok\n"


def test_a_fault_that_cannot_start_releases_the_message_and_raises(shared):
    with connect(shared) as client:
        fault = shared.on_message("ok", target="app").kill()  # A client's host is not a node.
        assert request(client, "INCR") == b"ok\n"
        with pytest.raises(FaultNotApplied, match="app"):
            fault.heal()


@pytest.mark.parametrize(
    "arguments", [{"source": "s9"}, {"source": "s1", "target": "s1"}, {"port": 0}, {"after": -1}]
)
def test_invalid_arguments_are_refused_at_once(shared, arguments):
    with pytest.raises(ValueError, match="expected"):
        shared.on_message("x", **arguments)


def test_a_pattern_that_matches_the_empty_string_is_refused(shared):
    with pytest.raises(ValueError, match="matching"):
        shared.on_message(re.compile("COMMIT|"))


def test_a_client_host_that_is_created_later_is_watched_too(shared, mark):
    with shared.on_message("COMMIT").isolate() as fault, shared.host("late").enter():
        client = socket.create_connection(("s1", shared["s1"].port))
        client.sendall(b"COMMIT\n")
        fault.wait()
        assert received(shared["s1"], mark) == []
    with client:
        assert client.recv(100) == b"ok\n"


def test_a_message_to_a_dead_node_is_no_event(shared, mark):
    s1, s2 = shared.nodes
    s2.kill()
    with (
        connect(shared, "s2", socket.SOCK_DGRAM) as to_dead,
        connect(shared, "s1", socket.SOCK_DGRAM) as to_alive,
        shared.on_message("vote").pause() as fault,
    ):
        to_dead.send(b"vote")
        to_alive.send(b"vote")
        fault.wait()
        assert (fault.node, received(s1, mark)) == ("s1", [])
    s2.restart()
    s1.log.wait_for("got vote", mark)


def test_a_message_is_held_until_the_faults_of_all_its_triggers_are_active(shared, mark):
    s1, s2 = shared.nodes
    with (
        connect(shared) as client,
        shared.on_message("COMMIT").pause(s2) as other_node,
        shared.on_message("COMMIT").kill() as receiver,
    ):
        client.sendall(b"COMMIT\n")
        other_node.wait()
        receiver.wait()
        assert (s1.condition, s2.condition) == ("killed", "paused")
    assert s1.view().ready
    assert received(s1, mark) == []


def test_a_trigger_fires_although_a_faster_one_has_killed_the_receiver(shared, monkeypatch):
    s1, s2 = shared.nodes
    poll = MessageWatch.poll

    def poll_late(watch):
        return None if "SLOW" in watch._message and s1.is_running else poll(watch)

    monkeypatch.setattr(MessageWatch, "poll", poll_late)
    with (
        connect(shared) as client,
        shared.on_message("SLOW").pause(s2) as slow,
        shared.on_message("FAST").kill() as fast,
    ):
        client.sendall(b"FAST SLOW\n")
        fast.wait()
        slow.wait()
        assert (s1.condition, s2.condition) == ("killed", "paused")


def test_only_one_of_two_triggers_can_pause_the_same_node(shared):
    with connect(shared) as client:
        faults = [shared.on_message("COMMIT").pause() for _ in range(2)]
        client.sendall(b"COMMIT\n")
        errors = []
        for fault in faults:
            try:
                fault.wait()
            except FaultNotApplied as error:
                errors.append(error)
        for fault in faults:
            fault.heal()
        assert client.recv(100) == b"ok\n"
    assert len(errors) == 1


def test_a_fault_can_be_entered_and_awaited_in_a_coroutine(shared):
    async def send_under_the_fault(client):
        async with shared.on_message("COMMIT").pause() as fault:
            client.sendall(b"COMMIT\n")
            await asyncio.to_thread(fault.wait)
            return shared["s1"].condition

    with connect(shared) as client:
        assert asyncio.run(send_under_the_fault(client)) == "paused"
        assert client.recv(100) == b"ok\n"
