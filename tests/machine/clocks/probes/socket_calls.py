"""Probes of the socket options that are timeouts, and of the calls that they apply to."""

import errno
import os
import signal
import socket
import struct
import sys
from contextlib import suppress
from functools import partial

from tests.machine.clocks.probes.interruptions import assert_handler_interrupts, repeated_signal, timed_s
from tests.machine.clocks.probes.kernel import (
    BAD_ADDRESS,
    add_probe,
    address_of,
    packed,
    read_only,
    time_values,
)
from tests.machine.clocks.probes.waits import US_PER_S

JIFFY_TRUE_S = 0.01
"""The kernel counts socket timeouts in jiffies, which last this long at most."""

SO_RCVTIMEO_NEW = 66
SO_SNDTIMEO_NEW = 67

OPTIONS = {
    "SO_RCVTIMEO_OLD": (socket.SOL_SOCKET, socket.SO_RCVTIMEO, "qq", (300, 0)),
    "SO_RCVTIMEO_NEW": (socket.SOL_SOCKET, SO_RCVTIMEO_NEW, "qq", (300, 0)),
    "SO_SNDTIMEO_OLD": (socket.SOL_SOCKET, socket.SO_SNDTIMEO, "qq", (300, 0)),
    "SO_SNDTIMEO_NEW": (socket.SOL_SOCKET, SO_SNDTIMEO_NEW, "qq", (300, 0)),
    "SO_LINGER": (socket.SOL_SOCKET, socket.SO_LINGER, "ii", (1, 300)),
    "TCP_KEEPIDLE": (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, "i", (300,)),
    "TCP_KEEPINTVL": (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, "i", (300,)),
    "TCP_USER_TIMEOUT": (socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, "i", (300,)),
}
"""The level, number, layout and a value of each option."""


def option_reads_back(level, option, layout, fields, kernel):
    """The test passes a socket as standard input, and checks the true value that this leaves in it."""
    descriptor = sys.stdin.fileno()
    value = read_only(packed(layout, *fields))
    size = len(value)
    assert kernel.call("setsockopt", descriptor, level, option, value, size) == 0
    assert kernel.call("setsockopt", descriptor, level, option, value, size - 1) == -errno.EINVAL
    assert kernel.call("setsockopt", descriptor, level, option, BAD_ADDRESS, size) == -errno.EFAULT
    reported = packed(f"{size}x")
    assert kernel.call("getsockopt", descriptor, level, option, reported, packed("i", size)) == 0
    assert struct.unpack(layout, reported) == fields


for option_name, option_description in OPTIONS.items():
    add_probe("setsockopt", option_name, partial(option_reads_back, *option_description))


def other_option_with_the_same_number(kernel):
    with socket.socket() as connection:
        arguments = (connection.fileno(), socket.IPPROTO_IP, socket.IP_TTL)
        assert kernel.call("setsockopt", *arguments, packed("i", 100), 4) == 0
        assert connection.getsockopt(socket.IPPROTO_IP, socket.IP_TTL) == 100
        # This is option 4 of its level, like TCP_KEEPIDLE.
        error = packed("i", -1)
        arguments = (connection.fileno(), socket.SOL_SOCKET, socket.SO_ERROR)
        assert kernel.call("getsockopt", *arguments, error, packed("i", 4)) == 0
        assert struct.unpack("i", error) == (0,)


add_probe("getsockopt", "other_option", other_option_with_the_same_number)

# Sockets on which a call blocks. Each function returns that socket, followed by any that must stay open.


def idle_listener():
    return [socket.create_server(("127.0.0.1", 0))]


def empty_socket():
    return socket.socketpair()


def full_socket():
    sender, receiver = socket.socketpair()
    with suppress(BlockingIOError):
        while True:
            sender.send(bytes(65536), socket.MSG_DONTWAIT)
    return sender, receiver


def unconnected_socket():
    return [socket.socket()]


def full_listener_address():
    """Return the address of a server that leaves connection attempts unanswered."""
    listener = socket.create_server(("127.0.0.1", 0), backlog=0)
    host, port = listener.getsockname()
    socket.create_connection((host, port)).detach()
    listener.detach()
    return packed("HH4s8x", socket.AF_INET, socket.htons(port), socket.inet_aton(host))


BUFFER = packed("x")
VECTOR = packed("PN", address_of(BUFFER), 1)
MESSAGE = packed("16xPN32x", address_of(VECTOR), 1)


def add_socket_call(syscall, option, open_sockets, arguments, result=-errno.EAGAIN):
    """Register the probe of a call. `arguments` follow the socket, or are a function that returns them."""

    def run(kernel):
        other_arguments = arguments() if callable(arguments) else arguments

        def block(seconds):
            sockets = open_sockets()
            timeout = time_values(seconds, per_s=US_PER_S)
            sockets[0].setsockopt(socket.SOL_SOCKET, option, timeout.raw)
            return kernel.call(syscall, sockets[0].fileno(), *other_arguments)

        measure_s = partial(timed_s, block, kernel.timeout_s, result)
        kernel.assert_lasts(kernel.timeout_s, measure_s, early_true_s=JIFFY_TRUE_S)
        with repeated_signal(signal.SIGWINCH, kernel.timeout_s / 8):
            kernel.assert_lasts(kernel.timeout_s, measure_s, early_true_s=JIFFY_TRUE_S)
        assert_handler_interrupts(kernel, block)

    add_probe(syscall, "socket_timeout", run)


add_receive = partial(add_socket_call, option=socket.SO_RCVTIMEO, open_sockets=empty_socket)
add_receive("accept", open_sockets=idle_listener, arguments=(0, 0))
add_receive("accept4", open_sockets=idle_listener, arguments=(0, 0, 0))
add_receive("read", arguments=(BUFFER, 1))
add_receive("readv", arguments=(VECTOR, 1))
add_receive("preadv2", arguments=(VECTOR, 1, -1, 0, 0))
add_receive("splice", arguments=lambda: (0, os.pipe()[1], 0, 1, 0))
add_receive("recvfrom", arguments=(BUFFER, 1, 0, 0, 0))
add_receive("recvmsg", arguments=(MESSAGE, 0))

add_send = partial(add_socket_call, option=socket.SO_SNDTIMEO, open_sockets=full_socket)
add_send("write", arguments=(BUFFER, 1))
add_send("writev", arguments=(VECTOR, 1))
add_send("pwritev2", arguments=(VECTOR, 1, -1, 0, 0))
add_send("sendto", arguments=(BUFFER, 1, 0, 0, 0))
add_send("sendmsg", arguments=(MESSAGE, 0))
add_send("sendmmsg", arguments=(MESSAGE, 1, 0))
add_send("sendfile", arguments=lambda: (os.open(__file__, os.O_RDONLY), 0, 1))
add_send(
    "connect",
    open_sockets=unconnected_socket,
    arguments=lambda: (full_listener_address(), 16),
    result=-errno.EINPROGRESS,
)
