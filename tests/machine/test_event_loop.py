"""The event loop that the proxies run on handles extreme timers and slow callbacks."""

import errno
import socket
from contextlib import ExitStack

import pytest

from cutheal.harness.machine import event_loop
from cutheal.harness.machine.event_loop import READ, EventLoop, Listener


def test_a_timer_in_a_hundred_years_does_not_crash_the_loop() -> None:
    """The `latency` and `timeout` of a toxic can be any number of milliseconds."""
    loop = EventLoop()
    readable, writable = socket.socketpair()
    with readable, writable:
        loop.call_at(loop.now() + 100 * 365 * 86400, loop.stop)
        loop.watch(readable, READ, lambda _mask: loop.stop())
        writable.send(b"!")
        loop.run()
    loop.close()


def test_slow_accept_callbacks_do_not_starve_timers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Identifying a client can mean searching all processes, and commands must still be served."""
    loop, accepted = EventLoop(), []
    monkeypatch.setattr(loop, "now", lambda: float(len(accepted)))
    with socket.create_server(("127.0.0.1", 0)) as server, ExitStack() as clients:
        for _ in range(5):
            clients.enter_context(socket.create_connection(server.getsockname()))
        listener = Listener(loop, server, lambda client, _: accepted.append(clients.enter_context(client)))
        clients.callback(listener.close)
        loop.call_at(1, loop.stop)
        loop.run()
    loop.close()
    assert len(accepted) == 1


def test_an_error_is_logged_although_no_descriptor_is_left_for_its_traceback(monkeypatch, capsys):
    def fail(**_):
        raise OSError(errno.EMFILE, "Too many open files")

    monkeypatch.setattr(event_loop.traceback, "print_exc", fail)
    event_loop._call_logging_errors({}.pop, "missing")
    assert "KeyError('missing')" in capsys.readouterr().err
