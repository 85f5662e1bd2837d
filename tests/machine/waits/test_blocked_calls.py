"""The deadline of a wait holds although its call does not return."""

import asyncio
import socket
import sys
import threading
from contextlib import suppress

import psycopg2
import pytest

from cutheal import ConditionNotMet, WaitTimeout
from cutheal.harness.machine.waits.waiting import pause
from cutheal.harness.machine.waits.watchdog import wait_with_watchdog

pytestmark = [pytest.mark.cluster(nodes=1), pytest.mark.takes_long]


@pytest.fixture
def silent():
    """The address of a server that accepts connections, and never responds."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()


def receive(address):
    with socket.create_connection(address) as connection:
        connection.recv(1)
    return True


def connect_in_c(address):
    psycopg2.connect(host=address[0], port=address[1])


def wait_for_a_lock(_address):
    return threading.Event().wait()


def swallow_everything(address):
    with suppress(BaseException):
        receive(address)
    return True


async def wait_in_a_coroutine(_address):
    await asyncio.Event().wait()


@pytest.mark.parametrize("call", [connect_in_c, wait_for_a_lock, swallow_everything, wait_in_a_coroutine])
def test_a_blocked_call_fails_the_wait_and_is_shown(cluster, silent, call):
    with pytest.raises(ConditionNotMet, match=f"in {call.__name__}:"):
        cluster.wait_until(lambda: call(silent), True, within_s=0)


def test_a_blocked_call_fails_the_wait_of_a_link_in_an_asynchronous_test(link, silent):
    server = link(f"{silent[0]}:{silent[1]}")
    with pytest.raises(ConditionNotMet, match="in receive:"):
        asyncio.run(server.until(lambda: receive(silent), True, within_real_s=0.1))


def test_a_call_runs_in_the_thread_of_the_test(cluster):
    assert cluster.wait_until(threading.current_thread, bool, within_s=60) is threading.current_thread()


def test_a_call_that_a_stall_has_delayed_still_counts():
    def late():
        pause(0.6)
        return "late"

    assert wait_with_watchdog("it", late, bool, 0, overrun_real_s=0, stalled_s_since=lambda _: 30) == "late"


def test_an_interruption_inside_a_finalizer_is_not_reported_as_an_error(monkeypatch):
    class Blocks:
        def __del__(self):
            threading.Event().wait()

    class Raises:
        def __del__(self):
            raise KeyError

    reported = []
    monkeypatch.setattr(sys, "unraisablehook", lambda unraisable: reported.append(unraisable.exc_type))
    with pytest.raises(WaitTimeout):
        wait_with_watchdog("it", lambda: bool(Blocks()), bool, 0, overrun_real_s=0.2)
    Raises()
    assert reported == [KeyError]
