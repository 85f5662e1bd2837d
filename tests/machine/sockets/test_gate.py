"""A `Listener` passes on only the connections of allowed users, whatever their sockets look like."""

import os
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest

from cutheal.harness.machine.event_loop import RESET_ON_CLOSE, EventLoop, Listener
from cutheal.harness.machine.sockets import gate, sock_diag
from cutheal.harness.machine.sockets.allowed_users import (
    Admission,
    parse_users,
    subordinate_ids,
    take_refusals,
)
from cutheal.harness.machine.sockets.gate import Gate
from cutheal.harness.machine.sockets.sockets import SocketTable
from cutheal.harness.machine.waits.waiting import wait_for
from tests.doubles.other_user import STRANGER, needs_root, response_to, socket_of

pytestmark = pytest.mark.needs_linux

ME, NAMED = os.geteuid(), 61235
USERS = [
    pytest.param(ME, True, id="own user"),
    pytest.param(NAMED, True, id="named user", marks=needs_root),
    pytest.param(STRANGER, False, id="other user", marks=needs_root),
]


class Server:
    """A listener whose loop does not run, so that a client can act before it is accepted."""

    def __init__(self, stack, host="127.0.0.1", **options):
        self._stack = stack
        self.loop = stack.enter_context(closing(EventLoop()))
        sock = socket.create_server((host, 0), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
        self.address = sock.getsockname()[:2]
        self.accepted = []
        self.listener = stack.enter_context(closing(Listener(self.loop, sock, self._accept, **options)))

    def _accept(self, client, _address):
        self.accepted.append(self._stack.enter_context(client))

    def admits(self):
        self.listener.accept_pending()
        return bool(self.accepted)


@pytest.fixture
def stack(monkeypatch, tmp_path):
    monkeypatch.setattr(Gate, "admission", Admission((NAMED,), directory=tmp_path))
    with ExitStack() as stack:
        yield stack


def send_and_vanish(user, address, data=b"DROP TABLE"):
    """Close a connection, and wait until the kernel has forgotten its user."""
    with socket_of(user) as client:
        client.connect(address)
        client.sendall(data)
        local = client.getsockname()
    with SocketTable() as table:
        wait_for("TIME_WAIT", lambda: table.owner(local, address), sock_diag.Owner(0, 0).__eq__, 60)


@pytest.mark.parametrize(("user", "is_allowed"), USERS)
@pytest.mark.parametrize("form", ["IPv4", "IPv6", "dual-stack", "bound to a device", "without sock_diag"])
def test_only_allowed_users_get_in(stack, tmp_path, monkeypatch, form, user, is_allowed):
    if form == "without sock_diag":
        monkeypatch.setattr(gate, "SocketTable", lambda: SocketTable(diag_protocols=()))
    try:
        server = Server(stack, "::1" if form == "IPv6" else "127.0.0.1")
        family = socket.AF_INET6 if form in ("IPv6", "dual-stack") else socket.AF_INET
        client = stack.enter_context(socket_of(user, family))
    except OSError:
        pytest.skip("::1 is not available")
    if form == "bound to a device":
        client.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
    host, port = server.address
    client.connect((f"::ffff:{host}" if form == "dual-stack" else host, port))
    assert server.admits() is is_allowed
    assert [str(user) in refusal.text for refusal in take_refusals(tmp_path)] == [True] * (not is_allowed)
    if not is_allowed:
        with pytest.raises(ConnectionResetError):
            client.recv(1)


def is_admitted_behind_nat(stack, user, *, source=None):
    """Connect through rules that change the destination, and optionally the source address."""

    def connect_in_own_namespace():
        try:
            os.unshare(os.CLONE_NEWNET)  # This moves only the thread, and the commands that it starts.
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
            subprocess.run(["nft", "add table t"], check=True)
            for hook in ("output", "postrouting"):
                subprocess.run(
                    ["nft", f"add chain t {hook} {{ type nat hook {hook} priority 0; }}"], check=True
                )
        except (OSError, subprocess.CalledProcessError) as error:
            pytest.skip(f"no NAT rules in a network namespace: {error}")
        server = Server(stack)
        rule = "add rule t output tcp dport 80 dnat to {}:{}".format(*server.address)
        subprocess.run(["nft", rule], check=True)
        if source:
            subprocess.run(["nft", f"add rule t postrouting snat to {source}"], check=True)
        stack.enter_context(socket_of(user)).connect(("127.0.0.99", 80))
        return server.admits()

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(connect_in_own_namespace).result()


@needs_root
@pytest.mark.parametrize(("user", "is_allowed"), USERS)
def test_a_client_behind_nat_is_identified(stack, user, is_allowed):
    assert is_admitted_behind_nat(stack, user) is is_allowed


@needs_root
def test_a_client_whose_source_address_is_changed_is_refused(stack):
    assert not is_admitted_behind_nat(stack, ME, source="127.0.0.77")


@pytest.mark.parametrize(("user", "is_allowed"), USERS)
def test_a_client_that_has_just_closed_is_still_identified(stack, user, is_allowed):
    if user != ME and tuple(map(int, os.uname().release.split(".")[:2])) < (6, 17):
        user, is_allowed = ME, True  # Earlier kernels report only the cgroup, which these clients share.
    server = Server(stack)
    with socket_of(user) as client:
        client.connect(server.address)
        client.setblocking(False)
        client.send(bytes(10_000_000))  # The FIN waits behind what the server has not read.
    assert server.admits() is is_allowed


@needs_root
def test_a_client_that_the_kernel_has_forgotten_is_not_taken_for_root(stack, tmp_path):
    server = Server(stack)
    send_and_vanish(STRANGER, server.address)
    assert not server.admits()
    assert len(take_refusals(tmp_path)) == 1


def test_a_forgotten_client_that_has_sent_nothing_passes(stack):
    server = Server(stack)
    send_and_vanish(ME, server.address, b"")
    assert server.admits()


def test_a_forgotten_client_does_not_pass_to_another_listener_of_cutheal(stack):
    server = Server(stack, leads_to=Server(stack).address)
    send_and_vanish(ME, server.address)
    assert not server.admits()


@needs_root
@pytest.mark.parametrize("leaves_listener", [False, True])
def test_a_client_that_has_reset_its_connection_is_refused(stack, leaves_listener):
    server = Server(stack, leads_to=("127.0.0.1", 1))
    with socket_of(STRANGER) as client:
        client.bind(("127.0.0.1", 0))  # `connect` alone could share its port with another connection.
        client.connect(server.address)
        client.sendall(b"DROP TABLE")
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
        local = client.getsockname()
    if leaves_listener:  # The kernel's lookup then finds this one, which belongs to root.
        stack.enter_context(socket.create_server(local))
    assert not server.admits()


def test_all_waiting_clients_are_identified_before_the_first_is_served(stack):
    server = Server(stack)
    first, second = (stack.enter_context(socket.create_connection(server.address)) for _ in range(2))
    second.sendall(b"hello")
    second.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
    served = []

    def serve(client, _address):
        second.close()
        served.append(stack.enter_context(client))

    listener = Listener(server.loop, server.listener.socket, serve)
    listener.accept_pending()
    listener.accept_pending()
    assert len(served) == 2
    assert served[0].getpeername() == first.getsockname()


@pytest.mark.parametrize(("user", "is_allowed"), USERS)
def test_a_datagram_of_another_user_is_dropped(stack, user, is_allowed):
    receiver, sender = (stack.enter_context(socket_of(who, kind=socket.SOCK_DGRAM)) for who in (ME, user))
    receiver.bind(("127.0.0.1", 0))
    sender.sendto(b"hello", receiver.getsockname())
    _, address = receiver.recvfrom(10)
    assert stack.enter_context(closing(Gate())).admits_datagram(address, receiver.getsockname()) is is_allowed


IN_USER_NAMESPACE = """
import socket, sys
from cutheal.harness.machine.event_loop import EventLoop, Listener
from cutheal.harness.machine.kernel import namespaces

namespaces.unshare(namespaces.CLONE_NEWUSER, "a user namespace")
loop, server = EventLoop(), socket.create_server(("127.0.0.1", 0))
listener = Listener(loop, server, lambda client, _: client.sendall(b"welcome"))
with socket.create_connection(server.getsockname()) as own:
    listener.accept_pending()
    print(server.getsockname()[1], own.recv(7).decode(), flush=True)
loop.run()
"""


@needs_root
def test_users_that_a_user_namespace_shows_under_one_id_are_told_apart(stack):
    process = stack.enter_context(
        subprocess.Popen([sys.executable, "-c", IN_USER_NAMESPACE], stdout=subprocess.PIPE, text=True)
    )
    stack.callback(process.kill)
    port, own_response = process.stdout.readline().split()
    assert own_response == "welcome"
    assert response_to(STRANGER, ("127.0.0.1", int(port)), b"") == b""


def test_the_ids_of_rootless_containers_are_read_by_name_and_number(tmp_path):
    table = tmp_path / "subuid"
    table.write_text("# a comment\nroot:100000:65536\nann:200000:65536\n0:300000:10\n")
    assert subordinate_ids(0, table) == [range(100000, 165536), range(300000, 300010)]


def test_users_are_named_by_name_or_number():
    assert parse_users("root, 1001\n7") == (0, 1001, 7)
    for bad in ("no-such-user", "-1", "4294967295"):
        with pytest.raises(ValueError, match=bad):
            parse_users(bad)


def test_no_refusal_is_lost_to_a_reader_in_another_process(tmp_path):
    users = range(STRANGER, STRANGER + 2000)
    record = (
        "from pathlib import Path; from cutheal.harness.machine.sockets.allowed_users import Admission; "
        f"list(map(Admission(directory=Path({str(tmp_path)!r})).record_refusal, {users!r}))"
    )
    refusals = []
    with subprocess.Popen([sys.executable, "-c", record]) as listener:
        while listener.poll() is None:
            refusals += take_refusals(tmp_path)
    assert len(refusals + take_refusals(tmp_path)) == len(users)
