"""`SocketTable` finds sockets through sock_diag, and through /proc/net on kernels without it."""

import os
import socket
from collections.abc import Collection, Iterator

import pytest

from cutheal.harness.machine.sockets.sockets import SocketTable

pytestmark = pytest.mark.needs_linux

DIAG_PROTOCOLS: dict[str, Collection[int]] = {
    "sock_diag": (socket.IPPROTO_TCP, socket.IPPROTO_UDP),
    "sock_diag for TCP only": [socket.IPPROTO_TCP],
    "/proc/net": (),
}


@pytest.fixture(params=list(DIAG_PROTOCOLS.values()), ids=list(DIAG_PROTOCOLS))
def table(request: pytest.FixtureRequest) -> Iterator[SocketTable]:
    with SocketTable(request.param) as table:
        yield table


def inode(own: socket.socket) -> int:
    return os.fstat(own.fileno()).st_ino


def test_both_ends_of_a_connection_are_found(table: SocketTable) -> None:
    """Both a lookup by address and a full dump find them, and neither finds a socket that does not exist.

    Listeners are found too, including the dual-stack wildcard sockets of Java and Go servers.
    """
    for family, host in ((socket.AF_INET, "127.0.0.1"), (socket.AF_INET, ""), (socket.AF_INET6, "::")):
        dual = family == socket.AF_INET6
        with socket.create_server((host, 0), family=family, dualstack_ipv6=dual) as server:
            remote = ("127.0.0.1", server.getsockname()[1])
            assert [sock.inode for sock in table.listening(remote)] == [inode(server)]
            assert remote[1] in {sock.local[1] for sock in table.listening()}
    assert table.listening(("127.0.0.1", 1)) == []
    with socket.create_server(("127.0.0.1", 0)) as server:
        with socket.create_connection(server.getsockname()) as client, server.accept()[0] as accepted:
            local, remote = client.getsockname(), server.getsockname()
            assert table.inode(local, remote) == inode(client)
            ends = {sock.inode: sock for sock in table.connected()}
            assert (ends[inode(client)].local, ends[inode(client)].remote) == (local, remote)
            assert (ends[inode(accepted)].local, ends[inode(accepted)].remote) == (remote, local)
            assert ends[inode(accepted)].user == os.geteuid()
        assert table.inode(local, ("127.0.0.1", 1)) == 0


def test_the_sender_of_a_datagram_is_found(table: SocketTable) -> None:
    for host, connects in (("127.0.0.1", False), ("", False), ("", True)):
        with socket.socket(type=socket.SOCK_DGRAM) as target, socket.socket(type=socket.SOCK_DGRAM) as sender:
            target.bind(("127.0.0.1", 0))
            sender.bind((host, 0))
            if connects:
                sender.connect(target.getsockname())
            sender.sendto(b"hello", target.getsockname())
            _, seen = target.recvfrom(100)
            assert table.inode(seen, target.getsockname(), socket.IPPROTO_UDP) == inode(sender)
