"""A reserved port is assigned to no other program, but our own processes can listen on it."""

import errno
import os
import resource
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

import cutheal.harness.machine.sockets.ports
from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.kernel.linux import raise_open_file_limit
from cutheal.harness.machine.sockets.ports import PortTaken, Reservations
from tests.messages import in_order

PORTS_PER_PROCESS = 100

RESERVE_PROGRAM = f"""
import sys
from cutheal.harness.machine.sockets.ports import Reservations
with Reservations() as ports:
    print(" ".join(ports.reserve({PORTS_PER_PROCESS})), flush=True)
    sys.stdin.read()
"""


@pytest.fixture
def ports():
    raise_open_file_limit()
    with Reservations() as reservations:
        yield reservations


def test_addresses_come_in_ring_order(ports):
    """The ring sorts addresses as strings, where "127.0.0.1:9999" comes after "127.0.0.1:40000"."""
    assigned = ports.reserve(20)
    assert assigned == sorted(assigned)
    assert len(set(assigned)) == 20
    assert all(address.startswith("127.0.0.1:") for address in assigned)
    assert ports.addresses == assigned


def test_a_reserved_port_can_be_listened_on_repeatedly(ports):
    (address,) = ports.reserve(1)
    own = socket_address(address)
    for _ in range(5):
        with socket.create_server(own), socket.create_connection(own, 2) as client:
            assert client.getpeername() == own
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(own, 2)
    reserved = set(ports.reserve(100))
    with socket.create_server(own) as listener, ExitStack() as ends:
        clients = [ends.enter_context(socket.create_connection(own, 2)) for _ in range(100)]
        for _ in clients:
            ends.enter_context(listener.accept()[0])
        assigned = {f"127.0.0.1:{client.getsockname()[1]}" for client in clients}
    assert not assigned & reserved, "the local end of a connection sits on a port that a node will want"


@pytest.mark.needs_linux
def test_binding_a_reserved_port_without_reuseaddr_fails(ports):

    (address,) = ports.reserve(1)
    with socket.socket() as outsider, pytest.raises(OSError, match=f"Errno {errno.EADDRINUSE}]"):
        outsider.bind(socket_address(address))


def test_processes_that_reserve_at_once_never_share_a_port():
    processes = [
        subprocess.Popen(
            [sys.executable, "-c", RESERVE_PROGRAM], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        for _ in range(4)
    ]
    try:
        with ThreadPoolExecutor() as pool:
            lines = list(pool.map(lambda process: process.stdout.readline(), processes))
    finally:
        for process in processes:
            process.communicate()
    assigned = [address for line in lines for address in line.split()]
    assert len(assigned) == 4 * PORTS_PER_PROCESS
    assert len(set(assigned)) == len(assigned)


@pytest.mark.needs_linux
def test_a_taken_port_is_reported_with_its_process(ports):
    with socket.create_server(("0.0.0.0", 0)) as database:
        port = database.getsockname()[1]
        with pytest.raises(PortTaken, match=in_order(port, f"pid {os.getpid()}")):
            ports.reserve(3, port)
    assert len(ports.reserve(3, port)) == 3


@pytest.mark.needs_linux
def test_running_out_of_descriptors_raises_emfile(ports):
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (len(list(Path("/dev/fd").iterdir())), hard))
    try:
        for port in (0, 7000):
            with pytest.raises(OSError, match=f"Errno {errno.EMFILE}]"):
                ports.reserve(100, port)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_release_frees_only_the_given_addresses(ports):
    first, second = ports.reserve(2)
    ports.release([first])
    assert ports.addresses == [second]
    with socket.socket() as outsider:
        outsider.bind(socket_address(first))
    with pytest.raises(ValueError, match=first):
        ports.release([first, second])
    assert ports.addresses == [second], "a refused release changes nothing"


def test_a_child_process_inherits_no_reservation(ports):
    """A node that kept the sockets would keep the ports after the cluster is gone."""
    ports.reserve(3)
    listing = "import os; print(len(os.listdir('/dev/fd')))"
    with_reservations = subprocess.check_output([sys.executable, "-c", listing], close_fds=False)
    ports.close()
    without = subprocess.check_output([sys.executable, "-c", listing], close_fds=False)
    assert with_reservations == without


def test_an_address_that_is_reserved_again_is_not_reported_as_released(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The kernel may assign a port twice in a row. A connection to it then belongs to the new owner.

    Each call reports only the addresses released since the previous call.
    """
    with Reservations() as ports:
        first, second = ports.reserve(2)
        ports.release([first])
        assert (ports.pop_released(), ports.pop_released()) == ({first}, set())
    assert ports.pop_released() == {second}
    holders: list[socket.socket] = []

    def bind_same_port() -> tuple[str, socket.socket]:
        holders.append(socket.socket())
        return "127.0.0.1:4000", holders[-1]

    monkeypatch.setattr(cutheal.harness.machine.sockets.ports, "_bind_ephemeral_port", bind_same_port)
    with Reservations() as ports:
        ports.release(ports.reserve(1))
        ports.reserve(1)
        assert ports.pop_released() == set()
