"""A link that is not cut behaves like a direct connection."""

import hashlib
import os
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from random import Random

import psutil
import pytest

from cutheal import LinkServerDied, TargetNotAnswering
from cutheal.harness.link.registry import ServerLinks
from cutheal.harness.machine.waits.waiting import wait_for
from tests.link.ends import DEADLINE_S, abort, assert_reset, assert_silent, exchange, passes, receive

MIB = 1024 * 1024


def test_large_streams_arrive_intact_in_both_directions_at_once(ends):
    client, server = ends.pair()
    data = Random(1).randbytes(8 * MIB)
    with ThreadPoolExecutor(4) as pool:
        for sock in (client, server):
            pool.submit(sock.sendall, data)
        received = [pool.submit(receive, sock, len(data)) for sock in (client, server)]
        digests = {hashlib.sha256(future.result()).digest() for future in received}
    assert digests == {hashlib.sha256(data).digest()}


@pytest.mark.parametrize("closer", ["client", "server"])
def test_a_half_close_leaves_the_other_direction_open(ends, closer):
    first, second = ends.pair()[:: 1 if closer == "client" else -1]
    first.sendall(b"last")
    first.shutdown(socket.SHUT_WR)
    assert receive(second, 100) == b"last"
    passes(second, first, b"still open")


@pytest.mark.parametrize("closer", ["client", "server"])
def test_a_reset_arrives_as_a_reset_behind_the_data(ends, closer):
    first, second = ends.pair()[:: 1 if closer == "client" else -1]
    first.sendall(b"half a reply")
    abort(first)
    assert receive(second, 12) == b"half a reply"
    assert_reset(second)


def test_writing_to_a_closed_server_is_answered_with_a_reset(ends):
    client, server = ends.pair()
    server.close()
    assert client.recv(1) == b""
    client.sendall(b"too late")
    wait_for("the reset", lambda: client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR), bool, DEADLINE_S)


def test_a_server_that_does_not_read_blocks_the_client(ends):
    client, server = ends.pair()
    client.settimeout(0.3)
    sent_bytes = 0
    with suppress(TimeoutError):
        while sent_bytes < 200 * MIB:
            sent_bytes += client.send(bytes(MIB))
    assert sent_bytes < 100 * MIB
    client.close()
    assert len(receive(server, sent_bytes + 1)) == sent_bytes


def test_a_client_is_reset_while_the_server_is_down(ends):
    ends.listener.close()
    with pytest.raises(ConnectionResetError):
        ends.connect().recv(1)


def test_cuts_open_no_connection_to_the_server(ends):
    for kind in ("blackhole", "drop", "refuse", "reset", "hold", "slow(10)", "lose_replies", "half_open"):
        with ends.link.cut(kind):
            pass
    assert_silent(ends.listener)


def test_a_server_that_is_stuck_is_named_instead_of_being_cut(make_ends, link):
    ends = make_ends(link, socket.create_server(("127.0.0.1", 0), backlog=3))
    for _ in range(8):
        ends.connect()
    with pytest.raises(TargetNotAnswering, match=ends.link.server):
        ends.link.cut("reset")


def test_the_proxy_keeps_no_socket_of_a_finished_connection(make_ends):
    with closing(ServerLinks()) as links, socket.create_server(("127.0.0.1", 0)) as listener:
        proxy = psutil.Process(links.pid)
        with links.open(listener.getsockname()) as link:
            ends = make_ends(lambda _: link, listener)
            before = proxy.num_fds()
            for kind in ("refuse", "reset", "lose_requests", "cut_after(1)", "hold"):
                client, server = ends.pair()
                with link.cut(kind):
                    client.sendall(b"request")
                    server.sendall(b"reply")
                client.close()
                server.close()
            wait_for("the sockets to be closed", proxy.num_fds, lambda count: count == before, DEADLINE_S)


def test_a_proxy_that_died_is_reported_and_replaced_with_its_links_and_cuts(make_ends):
    with closing(ServerLinks()) as links, socket.create_server(("127.0.0.1", 0)) as listener:
        with links.open(listener.getsockname()) as link:
            ends = make_ends(lambda _: link, listener)
            refusal = link.cut("refuse")
            os.kill(links.pid, signal.SIGKILL)
            with pytest.raises(LinkServerDied):
                link.cut("hold")
            with pytest.raises(ConnectionRefusedError):
                ends.connect()
            refusal.heal()
            exchange(*ends.pair())
        proxy = psutil.Process(links.pid)
    assert not proxy.is_running()
