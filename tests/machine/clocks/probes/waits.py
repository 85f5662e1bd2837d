"""Probes of the calls that take a timeout."""

import atexit
import ctypes
import errno
import os
import select
import signal
import socket
import threading
import time
from functools import partial

from tests.machine.clocks.probes.interruptions import (
    LONG_S,
    assert_handler_interrupts,
    repeated_signal,
    timed_s,
)
from tests.machine.clocks.probes.kernel import (
    BAD_ADDRESS,
    NS_PER_S,
    Kernel,
    add_probe,
    address_of,
    packed,
    probe,
    read_only,
    seconds_in,
    time_values,
)

LIBC = ctypes.CDLL(None)
US_PER_S = 10**6
TIMER_ABSTIME = 1
SIGNAL_SET_BYTES = 8
IPC_RMID = 0

FUTEX_OPERATIONS = {
    "FUTEX_WAIT": 0,
    "FUTEX_LOCK_PI": 6,
    "FUTEX_WAIT_BITSET": 9,
    "FUTEX_WAIT_REQUEUE_PI": 11,
    "FUTEX_LOCK_PI2": 13,
}
FUTEX_CLOCK_REALTIME = 256
FUTEX2_SIZE_U32 = 2
ALL_BITS = 0xFFFFFFFF

REALTIME = time.CLOCK_REALTIME
MONOTONIC = time.CLOCK_MONOTONIC
CLOCKS = {
    "realtime": REALTIME,
    "monotonic": MONOTONIC,
    "boottime": time.CLOCK_BOOTTIME,
    "tai": time.CLOCK_TAI,
}

# The formats of a timeout. They are read-only, because a program may pass a constant.


def milliseconds(seconds):
    return round(seconds * 1000)


def timespec(seconds):
    return read_only(time_values(seconds))


def timeval(seconds):
    return read_only(time_values(seconds, per_s=US_PER_S))


def deadline_on(clock):
    return lambda seconds: timespec(time.clock_gettime(clock) + seconds)


# Objects to wait for.


def epoll(kernel):
    return LIBC.epoll_create1(0), packed("16x"), 1


def semaphore_decrement(kernel):
    semaphore = LIBC.semget(0, 1, 0o600)
    atexit.register(LIBC.semctl, semaphore, 0, IPC_RMID)
    return semaphore, packed("Hhh", 0, -1, 0), 1


def aio_context(kernel):
    context = packed("q", 0)
    assert kernel.call("io_setup", 1, context) == 0
    return int.from_bytes(context, "little"), 1, 1, packed("32x")


def empty_queue(kernel):
    name = f"/cutheal-probe-{os.getpid()}".encode()
    queue = LIBC.mq_open(name, os.O_CREAT | os.O_RDWR, 0o600, packed("4q32x", 0, 1, 8, 0))
    LIBC.mq_unlink(name)
    return queue, packed("8x"), 8, 0


def full_queue(kernel):
    arguments = empty_queue(kernel)
    assert LIBC.mq_send(*arguments) == 0
    return arguments


def futex_word(kernel, operation):
    """Return the first arguments of a futex call. A lock belongs to a thread that never releases it."""
    owner = threading.Thread(target=threading.Event().wait, daemon=True)
    owner.start()
    is_lock = operation & 0x7F in (FUTEX_OPERATIONS["FUTEX_LOCK_PI"], FUTEX_OPERATIONS["FUTEX_LOCK_PI2"])
    return packed("i", owner.native_id if is_lock else 0), operation, 0


WORD = packed("i", 0)


def add_wait(
    syscall, before, timeout_format, after=(), *, variant="timeout", result=0, is_interruptible=True
):
    """Register the probe of a wait.

    Args:
        before: The arguments before the timeout, or a function of the kernel that returns them.
        timeout_format: Converts seconds to the timeout argument.
        after: The arguments after the timeout.
        result: What the call returns when it times out.
        is_interruptible: Whether a signal handler makes the call fail with EINTR.
    """

    def run(kernel: Kernel) -> None:
        first_arguments = before(kernel) if callable(before) else before

        def call_with(timeout):
            return kernel.call(syscall, *first_arguments, timeout, *after)

        def block(seconds):
            return call_with(timeout_format(seconds))

        measure_s = partial(timed_s, block, kernel.timeout_s, result)
        for _ in ("the first call", "a call at the patched site"):
            kernel.assert_lasts(kernel.timeout_s, measure_s)
        with repeated_signal(signal.SIGWINCH, kernel.timeout_s / 4):  # This signal is ignored by default.
            kernel.assert_lasts(kernel.timeout_s, measure_s)
        if timeout_format is not milliseconds:
            assert call_with(BAD_ADDRESS) == -errno.EFAULT
        if timeout_format is not milliseconds and not syscall.startswith("io_"):  # AIO accepts any value.
            assert call_with(packed("qq", -1, 0)) == -errno.EINVAL
            assert call_with(packed("qq", 0, -1)) == -errno.EINVAL
        if is_interruptible:
            assert_handler_interrupts(kernel, block)

    add_probe(syscall, variant, run)


TIMED_OUT = -errno.ETIMEDOUT

add_wait("poll", (0, 0), milliseconds)
add_wait("ppoll", (0, 0), timespec, (0, SIGNAL_SET_BYTES))
add_wait("select", (0, 0, 0, 0), timeval)
add_wait("pselect6", (0, 0, 0, 0), timespec, (0,))
add_wait("epoll_wait", epoll, milliseconds)
add_wait("epoll_pwait", epoll, milliseconds, (packed("q", 0), SIGNAL_SET_BYTES))
add_wait("epoll_pwait2", epoll, timespec, (0, SIGNAL_SET_BYTES))
add_wait("rt_sigtimedwait", (packed("q", 0), 0), timespec, (SIGNAL_SET_BYTES,), result=-errno.EAGAIN)
add_wait("semtimedop", semaphore_decrement, timespec, result=-errno.EAGAIN)
add_wait("io_getevents", aio_context, timespec)
add_wait("io_pgetevents", aio_context, timespec, (0,))
add_wait("mq_timedreceive", empty_queue, deadline_on(REALTIME), result=TIMED_OUT)
add_wait("mq_timedsend", full_queue, deadline_on(REALTIME), result=TIMED_OUT)
add_wait("nanosleep", (), timespec, (0,))

for clock_name, clock in CLOCKS.items():
    add_wait("clock_nanosleep", (clock, 0), timespec, (0,), variant=f"duration-{clock_name}")
    add_wait(
        "clock_nanosleep", (clock, TIMER_ABSTIME), deadline_on(clock), (0,), variant=f"until-{clock_name}"
    )

for clock_name in ("realtime", "monotonic"):
    clock = CLOCKS[clock_name]
    add_futex2_wait = partial(add_wait, variant=clock_name, result=TIMED_OUT)
    waiter = packed("QQII", 0, address_of(WORD), FUTEX2_SIZE_U32, 0)
    add_futex2_wait("futex_waitv", (waiter, 1, 0), deadline_on(clock), (clock,))
    add_futex2_wait("futex_wait", (WORD, 0, ALL_BITS, FUTEX2_SIZE_U32), deadline_on(clock), (clock,))


def add_futex_wait(operation_name, timeout_format, flags=0):
    add_wait(
        "futex",
        partial(futex_word, operation=FUTEX_OPERATIONS[operation_name] | flags),
        timeout_format,
        (WORD, ALL_BITS),
        variant=f"{operation_name}-realtime" if flags else operation_name,
        result=TIMED_OUT,
        is_interruptible="_PI" not in operation_name,
    )


add_futex_wait("FUTEX_WAIT", timespec)
add_futex_wait("FUTEX_LOCK_PI", deadline_on(REALTIME))
for operation_name in ("FUTEX_WAIT_BITSET", "FUTEX_WAIT_REQUEUE_PI", "FUTEX_LOCK_PI2"):
    add_futex_wait(operation_name, deadline_on(MONOTONIC))
    add_futex_wait(operation_name, deadline_on(REALTIME), FUTEX_CLOCK_REALTIME)


@probe("select", "pselect6", "ppoll")
def time_left(kernel):
    """The kernel counts the timeout down."""
    reader, writer = os.pipe()
    for syscall, per_s in (("select", US_PER_S), ("pselect6", NS_PER_S), ("ppoll", NS_PER_S)):
        timeout = time_values(LONG_S, per_s=per_s)
        threading.Timer(kernel.timeout_s, os.write, (writer, b"x")).start()
        if syscall == "ppoll":
            assert kernel.call(syscall, packed("ihh", reader, select.POLLIN, 0), 1, timeout, 0, 0) == 1
        else:
            assert kernel.call(syscall, reader + 1, packed("q", 1 << reader), 0, 0, timeout, 0) == 1
        os.read(reader, 1)
        (left_s,) = seconds_in(timeout, per_s)
        kernel.assert_time_left(left_s, LONG_S)
        assert left_s < LONG_S or kernel.speed > 1  # In dilated time, a few microseconds may be rounded away.

    expiring = time_values(kernel.timeout_s)
    assert kernel.call("ppoll", 0, 0, expiring, 0, 0) == 0
    assert seconds_in(expiring) == [0]


@probe("select")
def fraction_above_one_second(kernel):
    _reader, writer = os.pipe()
    timeout = packed("qq", 0, LONG_S * US_PER_S)
    assert kernel.call("select", writer + 1, 0, packed("q", 1 << writer), 0, timeout) == 1
    kernel.assert_time_left(*seconds_in(timeout, US_PER_S), LONG_S)


@probe("nanosleep", "clock_nanosleep")
def time_left_after_a_signal(kernel):
    for syscall, first_arguments in (("nanosleep", ()), ("clock_nanosleep", (MONOTONIC, 0))):
        left = time_values(7)
        with repeated_signal(signal.SIGWINCH, kernel.timeout_s / 4):
            assert kernel.call(syscall, *first_arguments, timespec(kernel.timeout_s), left) == 0
        assert seconds_in(left) == [7]

        sleep = partial(kernel.call, syscall, *first_arguments, timespec(LONG_S), left)
        assert_handler_interrupts(kernel, lambda _seconds, sleep=sleep: sleep())
        kernel.assert_time_left(*seconds_in(left), LONG_S)


@probe("clock_nanosleep")
def cpu_time(kernel):
    is_over = threading.Event()

    def compute():
        while not is_over.is_set():
            pass

    threading.Thread(target=compute, daemon=True).start()
    started_s = time.process_time()
    assert kernel.call("clock_nanosleep", time.CLOCK_PROCESS_CPUTIME_ID, 0, timespec(0.05), 0) == 0
    assert time.process_time() - started_s >= 0.05
    is_over.set()


@probe("recvmmsg")
def timeout(kernel):
    """The kernel checks this timeout only after a datagram, so the second one is missed if it has expired."""
    receiver, sender = socket.socketpair(type=socket.SOCK_DGRAM)
    headers = packed("128x")

    def receive(seconds):
        sending = threading.Timer(seconds * 1.1, lambda: [sender.send(b"") for _ in range(2)])
        sending.start()
        count = kernel.call("recvmmsg", receiver.fileno(), headers, 2, 0, time_values(seconds))
        sending.join()
        if count == 1:
            receiver.recv(0)
        return count

    # The call may start late, and then it gets both datagrams.
    kernel.assert_lasts(1, partial(receive, kernel.timeout_s))

    sender.send(b"")
    left = time_values(LONG_S)
    assert kernel.call("recvmmsg", receiver.fileno(), headers, 1, 0, left) == 1
    kernel.assert_time_left(*seconds_in(left), LONG_S)


@probe("semop", "epoll_wait")
def ignored_signals_do_not_end_an_endless_wait(kernel):
    semaphore, decrement, _ = semaphore_decrement(kernel)
    reader, writer = os.pipe()
    poller = select.epoll()
    poller.register(reader, select.EPOLLIN)
    with repeated_signal(signal.SIGWINCH, kernel.timeout_s / 4):
        threading.Timer(kernel.timeout_s, LIBC.semop, (semaphore, packed("Hhh", 0, 1, 0), 1)).start()
        assert kernel.call("semop", semaphore, decrement, 1) == 0
        threading.Timer(kernel.timeout_s, os.write, (writer, b"x")).start()
        assert kernel.call("epoll_wait", poller.fileno(), packed("16x"), 1, -1) == 1


@probe("io_uring_setup")
def is_disabled(kernel):
    result = kernel.call("io_uring_setup", 1, packed("120x"))
    assert result == -errno.ENOSYS or kernel.speed == 1
