"""`connected_to` finds the connections that this process has left open, and no others."""

import os
import socket

import pytest

from cutheal.harness.machine.sockets.open_connections import DESCRIPTORS, connected_to


def test_open_and_half_closed_connections_are_found_by_their_peer() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        assert connected_to({address}) == []
        with socket.create_connection(listener.getsockname()) as client, listener.accept()[0] as server:
            own = f"127.0.0.1:{client.getsockname()[1]}"
            assert connected_to({address, own}) == sorted([address, own])
            server.close()
            assert connected_to({address, own}) == [address]
            before = len(list(DESCRIPTORS.iterdir()))
            connected_to({address})
            assert len(list(DESCRIPTORS.iterdir())) == before
        assert connected_to({address}) == []


def test_a_socket_that_awaits_garbage_collection_does_not_count() -> None:
    """The half-read response of a killed node is such a socket, held in a cycle by a traceback."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        client = socket.create_connection(listener.getsockname())
        cycle: list[object] = [client.makefile("rb")]
        cycle.append(cycle)
        with listener.accept()[0]:
            client.close()
            assert connected_to({address}) == [address], "its file is held"
            del cycle
            assert connected_to({address}) == []


@pytest.mark.needs_linux
def test_a_default_timeout_does_not_make_the_connections_non_blocking() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as client,
    ):
        socket.setdefaulttimeout(5)
        try:
            assert connected_to({f"127.0.0.1:{listener.getsockname()[1]}"})
        finally:
            socket.setdefaulttimeout(None)
        assert os.get_blocking(client.fileno())
