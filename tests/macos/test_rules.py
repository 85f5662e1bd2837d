"""The rules that the simulation has. On a Mac, these tests show whether it is right."""

import ctypes
import errno
import os
import resource
import select
import socket
import time
from pathlib import Path

import psutil
import pytest

from cutheal.harness.machine.event_loop import RESET_ON_CLOSE
from cutheal.harness.machine.sockets.port_holders import bind_reusable
from cutheal.harness.machine.sockets.socket_state import received_bytes_of
from cutheal.harness.machine.waits.waiting import wait_for

TIMEOUT_MS = 30_000


@pytest.fixture
def connection():
    """A client, and the socket that a non-blocking listener has accepted."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        with socket.create_connection(listener.getsockname()) as client:
            assert events_of(listener, select.POLLIN)
            with listener.accept()[0] as accepted:
                yield client, accepted


def events_of(sock, wanted, timeout_ms=TIMEOUT_MS):
    poll = select.poll()
    poll.register(sock, wanted)
    return sum(events for _, events in poll.poll(timeout_ms))


def reset(connection):
    client, accepted = connection
    client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
    client.close()
    assert events_of(accepted, select.POLLIN)
    return accepted


def test_the_interfaces_of_linux_are_missing():
    assert not Path("/proc/self").exists()
    assert not hasattr(select, "epoll")
    assert not hasattr(socket, "AF_NETLINK")
    assert not hasattr(ctypes.CDLL(None), "prctl")


def test_the_monotonic_clock_is_clock_uptime_raw():
    assert time.monotonic() <= time.clock_gettime(time.CLOCK_UPTIME_RAW) <= time.monotonic()


def test_a_bound_socket_shares_its_address_with_no_other():
    with bind_reusable(socket.socket(), ("127.0.0.1", 0)) as bound, pytest.raises(OSError) as error:  # noqa: PT011
        bind_reusable(socket.socket(), bound.getsockname())
    assert error.value.errno == errno.EADDRINUSE


def test_a_bound_socket_ignores_connection_attempts_until_it_listens():
    with bind_reusable(socket.socket(), ("127.0.0.1", 0)) as bound:
        with pytest.raises(TimeoutError):
            socket.create_connection(bound.getsockname(), 0.2)
        bound.listen()
        socket.create_connection(bound.getsockname(), 30).close()


def test_loopback_has_one_address():
    with pytest.raises(OSError) as error:  # noqa: PT011
        bind_reusable(socket.socket(), ("127.0.0.2", 0))
    assert error.value.errno == errno.EADDRNOTAVAIL


def test_the_path_of_a_unix_socket_is_short():
    with socket.socket(socket.AF_UNIX) as sock, pytest.raises(OSError, match="too long"):
        sock.bind("/" + "x" * 104)


def test_an_accepted_socket_inherits_non_blocking_mode(connection):
    _, accepted = connection
    assert not os.get_blocking(accepted.fileno())


def test_a_connection_that_has_been_reset_takes_no_options(connection):
    with pytest.raises(OSError) as error:  # noqa: PT011
        reset(connection).setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    assert error.value.errno == errno.EINVAL


def test_poll_reports_a_half_close_as_a_hang_up(connection):
    client, accepted = connection
    client.shutdown(socket.SHUT_WR)
    assert events_of(accepted, select.POLLIN) == select.POLLIN | select.POLLHUP


def test_poll_cannot_watch_for_errors_alone(connection):
    assert events_of(reset(connection), select.POLLERR, timeout_ms=0) == 0


def test_the_kernel_counts_the_bytes_that_a_connection_has_received(connection):
    client, accepted = connection
    client.sendall(b"x" * 123)
    wait_for("the bytes to be counted", lambda: received_bytes_of(accepted), lambda count: count == 123, 30)


def test_psutil_lists_the_connections_of_a_process_but_not_all_at_once(connection):
    client, _ = connection
    assert client.getsockname() in [found.laddr for found in psutil.Process().net_connections()]
    with pytest.raises(psutil.AccessDenied):
        psutil.net_connections()


def test_the_hard_limit_on_open_files_is_infinite():
    assert resource.getrlimit(resource.RLIMIT_NOFILE)[1] == resource.RLIM_INFINITY
