"""Waits for 0.3 s with every kind of timeout that Python can reach, and prints one line for each.

A line has the name of the wait, its duration on the program's clock, and a lower and an upper bound for its
duration on the true clock.
"""

import asyncio
import ctypes
import os
import select
import signal
import socket
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from functools import partial

TIMEOUT_S = 0.3
CLOCK_MONOTONIC = 1
SO_TIMESTAMPNS = 35
LIBC = ctypes.CDLL(None, use_errno=True)


def true_s() -> float:
    """Read the true clock from the timestamp of a packet, which the shim does not scale."""
    receiver, sender = socket.socketpair(type=socket.SOCK_DGRAM)
    with receiver, sender:
        receiver.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
        sender.send(b"")
        _, [(_, _, timespec)], _, _ = receiver.recvmsg(0, 64)
    seconds, nanoseconds = struct.unpack("qq", timespec)
    return seconds + nanoseconds / 1e9


def wait_until_deadline(function: str, *more: object) -> None:
    """Call a C function that waits until a deadline on the wall clock."""
    lock, until = ctypes.create_string_buffer(64), time.time_ns() / 1e9 + TIMEOUT_S
    LIBC.sem_init(lock, 0, 0)
    getattr(LIBC, function)(lock, (ctypes.c_long * 2)(int(until), int(until % 1 * 1e9)), *more)


def wait_on_timerfd() -> None:
    timer = LIBC.timerfd_create(CLOCK_MONOTONIC, 0)
    LIBC.timerfd_settime(timer, 0, (ctypes.c_long * 4)(0, 0, 0, int(TIMEOUT_S * 1e9)), None)
    os.read(timer, 8)


def wait_on_socket() -> None:
    receiver, _sender = socket.socketpair()
    receiver.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("qq", 0, int(TIMEOUT_S * 1e6)))
    try:
        receiver.recv(1)
    except BlockingIOError:
        return


def wait_for_signal(arm: Callable[[], object]) -> None:
    signal.signal(signal.SIGALRM, lambda *_: None)
    arm()
    signal.pause()


WAITS: dict[str, Callable[[], object]] = {
    "clock_nanosleep": partial(time.sleep, TIMEOUT_S),  # noqa: TID251 - sleeping is what is tested
    "select": lambda: select.select([], [], [], TIMEOUT_S),
    "poll": lambda: select.poll().poll(TIMEOUT_S * 1000),
    "epoll_wait": lambda: select.epoll().poll(TIMEOUT_S),
    "sem_clockwait": lambda: threading.Event().wait(TIMEOUT_S),
    "sem_timedwait": lambda: wait_until_deadline("sem_timedwait"),
    "timerfd": wait_on_timerfd,
    "SO_RCVTIMEO": wait_on_socket,
    "asyncio": lambda: asyncio.run(asyncio.sleep(TIMEOUT_S)),
    "child": lambda: subprocess.run(["sleep", str(TIMEOUT_S)], check=True),
}


def measure(name: str, wait: Callable[[], object]) -> None:
    """Time one wait. True readings surround each dilated one, so the bounds hold despite preemption."""
    before_start_s = true_s()
    start_s = time.monotonic()
    after_start_s = true_s()
    wait()
    before_end_s = true_s()
    end_s = time.monotonic()
    after_end_s = true_s()
    min_true_s = before_end_s - after_start_s
    max_true_s = after_end_s - before_start_s
    os.write(1, f"{name} {end_s - start_s:.6f} {min_true_s:.6f} {max_true_s:.6f}\n".encode())


def main() -> int:
    """Run the waits twice, before and after their call sites are patched, and then the signal timers."""
    for _ in range(2):
        threads = [threading.Thread(target=measure, args=named_wait) for named_wait in WAITS.items()]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    measure("setitimer", lambda: wait_for_signal(lambda: signal.setitimer(signal.ITIMER_REAL, TIMEOUT_S)))
    measure("alarm", lambda: wait_for_signal(lambda: signal.alarm(1)))
    return 0


if __name__ == "__main__":
    sys.exit(main())
