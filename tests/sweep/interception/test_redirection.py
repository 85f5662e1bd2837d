"""A redirected connection behaves like a direct one, whichever way the proxy gets hold of its socket."""

import errno
import shutil
import socket
import subprocess

import pytest

from cutheal.harness.machine.kernel import linux, seccomp
from cutheal.harness.machine.waits.waiting import START_REAL_S, wait_for
from cutheal.harness.sweep.interception import caller_sockets, proxy, redirector
from cutheal.harness.sweep.interception.interceptor import Interceptor
from tests.sweep.interception.clients import Clients, finish
from tests.sweep.interception.servers import echo_server

pytestmark = pytest.mark.skipif(not linux.LINUX, reason="interception needs Linux")

ECHO_ONCE = """
with socket.socket(FAMILY) as client:
    client.connect(ADDRESS)
    client.sendall(b"hello")
    print(client.recv(5), repr(client.getpeername()))
"""


@pytest.fixture(params=["detected", "supplied"])
def interceptor(request, monkeypatch):
    if request.param == "supplied":
        monkeypatch.setattr(proxy, "caller_sockets", caller_sockets.SuppliedSockets)
    with Interceptor() as interceptor:
        yield interceptor


def counts(interceptor):
    return [(server.proxied_connections, server.bypassed_connections) for server in interceptor.servers()]


@pytest.mark.parametrize("kind", ["IPv4", "IPv6", "mapped IPv4", "path", "abstract"])
def test_every_address_family_is_proxied_and_reports_the_true_peer(clients, tmp_path, kind):
    family, address = {
        "IPv4": (socket.AF_INET, ("127.0.0.2", 0)),
        "IPv6": (socket.AF_INET6, ("::1", 0)),
        "mapped IPv4": (socket.AF_INET6, ("::ffff:127.0.0.1", 0)),
        "path": (socket.AF_UNIX, str(tmp_path / "s")),
        "abstract": (socket.AF_UNIX, ""),
    }[kind]
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        if family == socket.AF_INET6:
            pytest.skip("::1 is not available")
    with echo_server(family, address) as bound_address:
        lines = clients.run(ECHO_ONCE, FAMILY=int(family), ADDRESS=bound_address)
    assert lines == [f"b'hello' {bound_address!r}"]
    assert [request.size_bytes for request in clients.interceptor.take_requests()] == [5]
    assert counts(clients.interceptor) == [(1, 0)]


def test_relative_socket_path_is_resolved_in_the_directory_of_the_client(clients, tmp_path):
    with echo_server(socket.AF_UNIX, str(tmp_path / "s")):
        assert clients.run(ECHO_ONCE, FAMILY=int(socket.AF_UNIX), ADDRESS="s") == ["b'hello' 's'"]
    assert counts(clients.interceptor) == [(1, 0)]


def test_client_gets_the_true_error_when_the_server_is_down(clients):
    lines = clients.run("""
        reserved = socket.socket()
        reserved.bind(("127.0.0.1", 0))
        for timeout_s in (None, 30):
            client = socket.socket()
            client.settimeout(timeout_s)
            print(client.connect_ex(reserved.getsockname()))
        print(socket.socket(socket.AF_UNIX).connect_ex("missing"))
    """)
    assert list(map(int, lines)) == [errno.ECONNREFUSED, errno.ECONNREFUSED, errno.ENOENT]
    assert clients.interceptor.servers() == []


def test_socket_keeps_what_was_set_before_connect(clients, echo_address):
    source = """
        import select
        client = socket.socket()
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 77)
        client.setblocking(False)
        client.bind(("127.0.0.3", 0))
        duplicate, poller = client.dup(), select.epoll()
        poller.register(client, select.EPOLLIN)
        print(client.connect_ex(ADDRESS))
        select.select([], [client], [])
        print(client.connect_ex(ADDRESS) in (0, EISCONN))
        duplicate.send(b"hello")
        print(poller.poll() == [(client.fileno(), select.EPOLLIN)], client.recv(5))
        print(client.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE), client.getsockname()[0])
        print(os.get_blocking(client.fileno()), client.get_inheritable())
    """
    lines = clients.run(source, ADDRESS=echo_address, EISCONN=errno.EISCONN)
    assert lines == [str(errno.EINPROGRESS), "True", "True b'hello'", "77 127.0.0.3", "False False"]
    assert counts(clients.interceptor) == [(1, 0)]


def test_default_timeout_of_the_supervisor_does_not_make_the_client_nonblocking(clients, echo_address):
    socket.setdefaulttimeout(30)
    try:
        source = "client = socket.create_connection(ADDRESS); print(os.get_blocking(client.fileno()))"
        assert clients.run(source, ADDRESS=echo_address) == ["True"]
    finally:
        socket.setdefaulttimeout(None)


def test_server_in_the_same_thread_works_and_sees_the_close(clients):
    lines = clients.run("""
        finder = socket.socket()
        finder.bind(("127.0.0.1", 0))
        address = finder.getsockname()
        finder.close()
        server = socket.socket()
        server.bind(address)
        server.listen()
        client = socket.create_connection(address)
        accepted, _ = server.accept()
        client.sendall(b"hello")
        client.shutdown(socket.SHUT_WR)
        print(accepted.makefile("rb").read())
        accepted.sendall(b"bye")
        accepted.close()
        print(client.makefile("rb").read())
        server.close()
        print(socket.socket().connect_ex(address))
    """)
    assert lines == ["b'hello'", "b'bye'", str(errno.ECONNREFUSED)]
    assert counts(clients.interceptor) == [(1, 0)]


def test_file_descriptors_pass_through_a_proxied_unix_socket(clients):
    lines = clients.run("""
        server = socket.create_server("s", family=socket.AF_UNIX)
        client = socket.socket(socket.AF_UNIX)
        client.connect("s")
        read_end, write_end = os.pipe()
        socket.send_fds(client, [b"x"], [write_end])
        os.close(write_end)
        _, (received,), _, _ = socket.recv_fds(server.accept()[0], 1, 1)
        os.write(received, b"through")
        os.close(received)
        print(open(read_end).read())
    """)
    assert lines == ["through"]
    assert counts(clients.interceptor) == [(1, 0)]


def test_descriptors_are_not_merged_while_the_server_does_not_read(clients):
    lines = clients.run("""
        server = socket.create_server("s", family=socket.AF_UNIX)
        client = socket.socket(socket.AF_UNIX)
        client.connect("s")
        receiver, _ = server.accept()
        filler_bytes = client.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF) * 3 // 2
        client.sendall(bytes(filler_bytes))
        for _ in range(3):
            socket.send_fds(client, [b"x"], [0] * 200)
        client.close()
        while (message := socket.recv_fds(receiver, 1_000_000, 253))[0]:
            if message[1]:
                print(len(message[1]))
    """)
    assert lines == ["200"] * 3


def test_datagrams_and_multiprocessing_are_left_alone(clients):
    lines = clients.run("""
        import multiprocessing
        for family, address in ((socket.AF_INET, ("127.0.0.1", 0)), (socket.AF_UNIX, "datagrams")):
            server, client = (socket.socket(family, socket.SOCK_DGRAM) for _ in range(2))
            server.bind(address)
            client.connect(server.getsockname())
            client.send(b"hello")
            print(server.recv(5))
        with multiprocessing.get_context("fork").Manager() as manager:
            print(manager.list([1])[0])
    """)
    assert lines == ["b'hello'", "b'hello'", "1"]
    assert clients.interceptor.take_requests() == []
    assert [server.bypass_reason for server in clients.interceptor.servers()] == ["it is a system service"]


def test_child_program_that_is_not_python_is_proxied(clients, redis_port):
    source = "import subprocess; subprocess.run([CLI, '-p', str(PORT), 'incr', 'visits'], check=True)"
    (request,) = clients.requests_of(source, CLI=shutil.which("redis-cli"), PORT=redis_port)
    assert (request.label, request.stack, request.reply.is_error) == ("INCR", (), False)


def test_large_transfer_arrives_intact_through_a_nonblocking_socket(clients, echo_address):
    source = """
        import asyncio
        async def main():
            reader, writer = await asyncio.open_connection(*ADDRESS)
            data = os.urandom(8_000_000)
            writer.write(data)
            print(await reader.readexactly(len(data)) == data)
        asyncio.run(main())
    """
    assert clients.run(source, ADDRESS=echo_address) == ["True"]
    assert sum(request.size_bytes for request in clients.interceptor.take_requests()) == 8_000_000


def test_it_works_on_a_kernel_that_cannot_defer_signals(monkeypatch, tmp_path, echo_address):
    monkeypatch.setattr(seccomp, "_FLAG_WAIT_KILLABLE_RECV", 1 << 20)
    source = """
        import ctypes
        client = socket.create_connection(ADDRESS)
        def send_from_c():
            ctypes.CDLL(None).send(client.fileno(), b"hello", 5, 0)
        for _ in range(50):
            send_from_c()
            assert client.recv(50) == b"hello"
    """
    with Interceptor() as interceptor:
        requests = Clients(interceptor, tmp_path).requests_of(source, ADDRESS=echo_address)
    assert [request.stack[0].function for request in requests] == ["send_from_c"] * 50


def test_close_ends_the_processes_and_leaves_no_descriptor(tmp_path, echo_address):
    source = """
        client = socket.create_connection(ADDRESS)
        print(os.fork() or os.getpid())
        client.recv(1)
    """
    before = {target for _, target in linux.descriptors("self") if not target.startswith("/proc")}
    with Interceptor() as interceptor:
        process = Clients(interceptor, tmp_path).start(source, ADDRESS=echo_address)
        child = int(process.stdout.readline())
    with pytest.raises(AssertionError):
        finish(process)
    wait_for("the forked child has ended", lambda: not linux.is_running(child), bool, START_REAL_S)

    def leaked():
        return {target for _, target in linux.descriptors("self") if not target.startswith("/proc")} - before

    wait_for("all descriptors are closed", leaked, lambda targets: not targets, START_REAL_S)


def test_missing_program_raises_in_the_caller(interceptor):
    with pytest.raises(FileNotFoundError):
        interceptor.start(["/nonexistent/program"], stdin=subprocess.DEVNULL)


def test_client_whose_memory_is_unreadable_connects_directly_and_is_listed(
    clients, echo_address, monkeypatch
):
    def forbidden(*_arguments):
        raise PermissionError(errno.EACCES, "Permission denied")

    monkeypatch.setattr(redirector, "read_memory", forbidden)
    assert clients.run(ECHO_ONCE, FAMILY=int(socket.AF_INET), ADDRESS=echo_address) == [
        f"b'hello' {echo_address}"
    ]
    assert counts(clients.interceptor) == [(0, 1)]
