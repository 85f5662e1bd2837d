"""The runtime that drives a core: its clock, event order, timer, listeners and shutdown."""

import queue
import threading
import time

import pytest

from cutheal.nodecore.core.model.answers import Done
from cutheal.nodecore.core.model.events import (
    CallFailed,
    CallPeer,
    ClientRequest,
    KeyChange,
    Lane,
    LogEvent,
    MembersChanged,
    NodeEffect,
    NodeEvent,
    Notify,
    PeerReply,
    PeerRequest,
    Reply,
    Tick,
)
from cutheal.nodecore.core.model.messages import Accepted, CallFailure, SyncDelete
from cutheal.nodecore.core.model.operations import ReadMembers, ReadState
from cutheal.nodecore.runtime.driver import Stopped
from cutheal.nodecore.runtime.nonblocking import WouldBlock, this_thread
from tests.nodecore.runtime.scripted import ScriptedCore, log_text, running

TIMEOUT_REAL_S = 60.0


def reply_at_once(event: NodeEvent) -> list[NodeEffect]:
    match event:
        case ClientRequest(request_id=request_id):
            return [Reply(request_id, Done())]
        case PeerRequest(request_id=request_id):
            return [PeerReply(request_id, Accepted())]
        case _:
            return []


def test_tick_is_not_delivered_before_its_deadline() -> None:
    """An event sets the deadline while the timer is asleep."""
    ticked = threading.Event()
    core = ScriptedCore()

    def script(event: NodeEvent) -> list[NodeEffect]:
        if isinstance(event, MembersChanged):
            core.deadline = time.monotonic() + 0.05
        elif core.deadline is not None:
            core.deadline = None
            ticked.set()
        return []

    core.script = script
    with running(core) as runtime:
        runtime.change_members(("127.0.0.1:1",))
        assert ticked.wait(TIMEOUT_REAL_S)
    changed, tick = core.events[-2:]
    assert isinstance(tick[0], Tick)
    assert tick[1] >= changed[1] + 0.05


@pytest.mark.parametrize("idle_s", [None, 3600.0], ids=["no-deadline", "later-deadline"])
def test_earlier_deadline_wakes_the_timer(idle_s: float | None) -> None:
    ticks: queue.Queue[Tick] = queue.Queue()

    def script(event: NodeEvent) -> list[NodeEffect]:
        if isinstance(event, Tick):
            core.deadline = None if idle_s is None else time.monotonic() + idle_s
            ticks.put(event)
        else:
            core.deadline = time.monotonic()
        return []

    core = ScriptedCore(script)
    with running(core) as runtime:
        for _ in range(50):  # In a single round, the timer might not have begun to wait yet.
            assert ticks.get(timeout=TIMEOUT_REAL_S) == Tick()
            runtime.change_members(())


def test_core_sees_monotonic_time_with_concurrent_submitters() -> None:
    """This requires reading the clock inside the lock."""
    core = ScriptedCore(reply_at_once)
    with running(core) as runtime:
        threads = [
            threading.Thread(target=lambda: [runtime.submit(ReadState()).result() for _ in range(100)])
            for _ in range(4)
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(TIMEOUT_REAL_S)
    times = [now for _, now in core.events]
    assert len(times) >= 400
    assert times == sorted(times)


def test_a_reply_may_come_with_a_later_event() -> None:
    request_ids: list[int] = []

    def script(event: NodeEvent) -> list[NodeEffect]:
        if isinstance(event, ClientRequest):
            request_ids.append(event.request_id)
        if isinstance(event, MembersChanged):
            return [Reply(request_ids[0], Done())]
        return []

    with running(ScriptedCore(script)) as runtime:
        future = runtime.submit(ReadState())
        assert not future.done()
        runtime.change_members(())
        assert future.result(TIMEOUT_REAL_S) == Done()


def test_future_callback_can_submit_without_deadlock() -> None:
    """This requires resolving futures outside the lock."""
    with running(ScriptedCore(reply_at_once)) as runtime:
        inner: list[object] = []
        done = threading.Event()

        def resubmit(_: object) -> None:
            inner.append(runtime.submit(ReadMembers()).result(TIMEOUT_REAL_S))
            done.set()

        runtime.submit(ReadState()).add_done_callback(resubmit)
        assert done.wait(TIMEOUT_REAL_S)
        assert runtime.submit_peer_message(SyncDelete(("k",)), "").result(TIMEOUT_REAL_S) == Accepted()
    assert inner == [Done()]


def test_exception_in_the_core_propagates_to_the_caller() -> None:
    def script(event: NodeEvent) -> list[NodeEffect]:
        if isinstance(event, ClientRequest) and isinstance(event.operation, ReadState):
            raise TypeError("a bug")
        return reply_at_once(event)

    with running(ScriptedCore(script)) as runtime:
        with pytest.raises(TypeError):
            runtime.submit(ReadState()).result(TIMEOUT_REAL_S)
        assert runtime.submit(ReadMembers()).result(TIMEOUT_REAL_S) == Done()


def test_nonblocking_submit_raises_while_the_core_is_busy(monkeypatch: pytest.MonkeyPatch) -> None:
    busy, release = threading.Event(), threading.Event()

    def script(event: NodeEvent) -> list[NodeEffect]:
        if isinstance(event, MembersChanged):
            busy.set()
            assert release.wait(TIMEOUT_REAL_S)
        return reply_at_once(event)

    core = ScriptedCore(script)
    with running(core) as runtime:
        slow_thread = threading.Thread(target=runtime.change_members, args=((),))
        slow_thread.start()
        assert busy.wait(TIMEOUT_REAL_S)
        monkeypatch.setattr(this_thread, "may_block", False)
        with pytest.raises(WouldBlock):
            runtime.submit(ReadState())
        with pytest.raises(WouldBlock):
            runtime.submit_peer_message(SyncDelete(("k",)), "")
        release.set()
        slow_thread.join()
        assert runtime.submit(ReadState()).result(0) == Done()
    assert [type(event) for event, _ in core.events if not isinstance(event, Tick)] == [
        MembersChanged,
        ClientRequest,
    ]


def test_exception_in_a_tick_does_not_stop_the_timer() -> None:
    second = threading.Event()

    def script(event: NodeEvent) -> list[NodeEffect]:
        if isinstance(event, Tick):
            if len(core.events) == 1:
                core.deadline = 0.0
                raise ValueError("a bug")
            core.deadline = None
            second.set()
        return []

    core = ScriptedCore(script)
    core.deadline = 0.0
    with running(core) as runtime:
        assert second.wait(TIMEOUT_REAL_S)
        assert "event=core_fault while=Tick error=\"ValueError('a bug')\"" in log_text(runtime)


def test_pending_and_new_requests_fail_after_stop() -> None:
    with running(ScriptedCore()) as runtime:
        waiting = runtime.submit(ReadState())
    with pytest.raises(Stopped):
        waiting.result(TIMEOUT_REAL_S)
    with pytest.raises(Stopped):
        runtime.submit(ReadState()).result(TIMEOUT_REAL_S)


def test_failed_peer_call_is_delivered_as_an_event(closed_address: str) -> None:
    ended = threading.Event()

    def script(event: NodeEvent) -> list[NodeEffect]:
        if isinstance(event, MembersChanged):
            return [
                CallPeer(
                    call_id=7,
                    target=closed_address,
                    message=SyncDelete(("k",)),
                    lane=Lane.DATA,
                    timeout_s=TIMEOUT_REAL_S,
                )
            ]
        if isinstance(event, CallFailed):
            ended.set()
        return []

    core = ScriptedCore(script)
    with running(core) as runtime:
        runtime.change_members(())
        assert ended.wait(TIMEOUT_REAL_S)
    failed = [e for e, _ in core.events if isinstance(e, CallFailed)]
    assert failed == [CallFailed(7, CallFailure.REFUSED)]


@pytest.mark.requirement("R7")
def test_listeners_receive_changes_in_order_outside_the_lock() -> None:
    """A listener may call the node. A failing or removed listener does not affect the others."""
    received: list[tuple[KeyChange, object]] = []
    last = threading.Event()

    def script(event: NodeEvent) -> list[NodeEffect]:
        if isinstance(event, MembersChanged):
            changes: list[NodeEffect] = [Notify("k", KeyChange.CHANGE, None) for _ in range(3)]
            return [*changes, Notify("other", KeyChange.CHANGE, None), Notify("k", KeyChange.DELETE, None)]
        return reply_at_once(event)

    def fails(_: Notify) -> None:
        raise RuntimeError("a listener's bug")

    def removed(notify: Notify) -> None:
        received.append((notify.change, "left"))

    with running(ScriptedCore(script)) as runtime:

        def listener(notify: Notify) -> None:
            received.append((notify.change, runtime.submit(ReadState()).result(TIMEOUT_REAL_S)))
            if notify.change is KeyChange.DELETE:
                last.set()

        for each in (fails, removed, listener, listener):
            runtime.listeners.listen("k", each)
        runtime.listeners.unlisten("k", removed)
        runtime.change_members(())
        assert last.wait(TIMEOUT_REAL_S)
        assert log_text(runtime).count("event=listener_failed key=k") == 4
    assert received == [(KeyChange.CHANGE, Done())] * 3 + [(KeyChange.DELETE, Done())]


def test_log_values_are_escaped_to_one_line() -> None:
    """A value with spaces, quotes or newlines cannot forge a second line."""
    entry = LogEvent(level="info", event="example", fields=(("what", 'a "b"\nlevel=error'),))
    with running(ScriptedCore(lambda _: [entry])) as runtime:
        runtime.change_members(())
        lines = log_text(runtime).splitlines()
    assert lines[-1].endswith(r'event=example what="a \"b\"\nlevel=error"')
