"""A server that sends unasked, to one reader after another: who does not read keeps all others waiting."""

import socket
import threading

import pytest

from cutheal import ForeignProgram, Function

REAL_S = 10
CHUNK = bytes(65_536)
MUCH_BYTES = 20 * 1024 * 1024
"""More than all buffers on the way to a reader that has stopped, which take about 7 MB."""


def serve(node):
    readers: list[socket.socket] = []
    listener = socket.create_server((node.host, node.port))
    has_come = threading.Event()
    threading.Thread(target=feed, args=[readers, has_come], daemon=True).start()
    while True:
        readers.append(listener.accept()[0])
        has_come.set()


def feed(readers, has_come):
    while readers or has_come.wait():
        has_come.clear()
        for reader in [*readers]:
            try:
                reader.sendall(CHUNK)
            except OSError:
                readers.remove(reader)


def read(address, bytes_wanted):
    host, port = address.split(":")
    with socket.create_connection((host, int(port)), REAL_S) as reader:
        while bytes_wanted > 0:
            bytes_wanted -= len(reader.recv(1024 * 1024))


@pytest.fixture(scope="module")
def cluster(cluster_factory_module):
    """Started once: whoever a cut left behind would keep the readers of the next one waiting too."""
    return cluster_factory_module(nodes=2, program=ForeignProgram(Function(serve)))


@pytest.mark.parametrize("cut", ["blackhole", "slow(100)"])
def test_readers_are_served_before_during_and_after_cuts(cluster, cut):
    """What looks at the links reads what comes, and leaves nobody behind who does not."""
    s1, s2 = cluster.nodes
    read(s2.address, MUCH_BYTES)
    for _ in range(3):
        with cluster.isolate(s2, cut=cut):
            read(s2.address, MUCH_BYTES)
    read(s1.address, MUCH_BYTES)
