"""The driver of the sans-I/O core: it feeds events to the core under one lock, and performs its effects.

Invariants:

- The clock is read once per event, inside the lock, so the core never sees time go backwards.
- Effects are performed in the order in which the core returned them.
- Nothing waits for the network while it holds the lock.
- Futures are resolved after the lock is released, because their callbacks may run arbitrary code.
"""

import itertools
import math
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import Any

from cutheal.nodecore.config import NodeConfig
from cutheal.nodecore.core.model import events, messages
from cutheal.nodecore.core.model.answers import Answer
from cutheal.nodecore.core.model.operations import ClientOperation
from cutheal.nodecore.core.node import Node
from cutheal.nodecore.errors import OutcomeUnknown, Unavailable
from cutheal.nodecore.runtime.cluster_conf import MemberList
from cutheal.nodecore.runtime.counters import Counters
from cutheal.nodecore.runtime.health_prober import HealthProber
from cutheal.nodecore.runtime.inbox import Inbox, result_within
from cutheal.nodecore.runtime.listeners import Listeners
from cutheal.nodecore.runtime.logfmt import LogWriter
from cutheal.nodecore.runtime.lookup_poller import LookupPoller
from cutheal.nodecore.runtime.member_lookup import MemberLookup, create_lookup
from cutheal.nodecore.runtime.nonblocking import WouldBlock, this_thread
from cutheal.nodecore.runtime.peer_pool import PeerPool
from cutheal.nodecore.runtime.probe_arrivals import ProbeArrivals
from cutheal.nodecore.runtime.push_socket import PushSocket

_NONBLOCKING_LOCK_TIMEOUT_S = 0.005
"""How long a thread that must not block waits for the lock. Nearly every event takes about 0.1 ms."""

_FAILED_TICK_BACKOFF_S = 0.1
"""The minimum delay after a tick that raised, so that the timer does not spin."""

_REPLY_TIMEOUT_S = 30.0
"""A safety net in wall-clock seconds. A forward times out after 2 scaled seconds, so only a bug hits it."""

_Conversion = Callable[[Any], Any] | None
"""Turns the core's answer into the result of a future. With None, the answer is the result."""

_Completion = Callable[[], None]
"""A call that resolves a future. It must run after the lock is released."""


class Stopped(Unavailable):
    """The node is shutting down and accepts no more requests."""


class Runtime:
    """Runs a core in real time. Nothing else may access the core.

    The member list is polled from `lookup`, which defaults to the source that the configuration selects.

    Example:
        runtime = Runtime(Node(config), config, log)
        runtime.start()
        runtime.submit(ReadMembers()).result(timeout=1)
    """

    def __init__(
        self, core: Node, config: NodeConfig, log: LogWriter, lookup: MemberLookup | None = None
    ) -> None:
        self.config = config
        self.log = log
        self.counters = Counters()
        self.listeners = Listeners(log)
        self.arrivals = ProbeArrivals(config.limits.probe_ids_max)
        self.push_socket = PushSocket(config.host, log, self.deliver)
        self.health_prober = HealthProber(self.deliver, dict(config.probe_dial))
        self.on_members_changed: Callable[[MemberList], None] = lambda _members: None
        """Called with each new list from the lookup. The core learns of it only from `change_members`."""
        self.lookup_poller = LookupPoller(
            lookup or create_lookup(config),
            MemberList(config.members, dict(config.dial)),
            config.address,
            log,
            self._apply_member_list,
        )
        self._core = core
        self._peers = PeerPool(config, log, self.deliver, self.counters)
        self._lock = threading.Lock()
        self._deadline_moved = Inbox[None]()
        self._request_ids = itertools.count(1)
        self._pending: dict[int, tuple[Future[Any], _Conversion]] = {}
        self._deadline_s: float | None = None
        self._running = False
        self._timer = threading.Thread(target=self._run_timer, name="timer", daemon=True)

    @property
    def max_version_number(self) -> int:
        """The highest version number that the core has seen."""
        return self._core.max_version_number

    def start(self) -> None:
        """Start the timer, which sends the first `Tick` immediately, and start polling the member list.

        Calling it again has no effect.
        """
        with self._lock:
            if self._running:
                return
            self._running = True
        self._timer.start()
        self.lookup_poller.start()

    def stop(self) -> None:
        """Reject new requests, fail the pending ones, and stop all threads.

        Raises:
            RuntimeError: A thread did not exit in time.
        """
        self.lookup_poller.stop()
        with self._lock:
            self._running = False
            pending = list(self._pending.values())
            self._pending.clear()
            self._deadline_moved.wake()
        for future, _ in pending:
            future.set_exception(Stopped("this node is shutting down; try another node"))
        if self._timer.ident is not None:
            self._timer.join()
        self._deadline_moved.close()
        self._peers.close()
        self.push_socket.close()
        self.health_prober.close()
        self.listeners.close()

    def submit(
        self, operation: ClientOperation, forwarded_by: events.Forwarder | None = None
    ) -> Future[Answer]:
        """Submit a client operation. The future gets its result, or the exception if the submission failed.

        Args:
            operation: The operation to perform.
            forwarded_by: The peer that forwarded it, or None if it comes directly from a client.

        Raises:
            WouldBlock: This thread must not block, and the core is busy or would forward the operation.
        """
        return self._submit(events.ClientRequest(next(self._request_ids), operation, forwarded_by))

    def submit_as[ReplyT](
        self,
        convert: Callable[[Answer], ReplyT],
        operation: ClientOperation,
        forwarded_by: events.Forwarder | None = None,
    ) -> Future[ReplyT]:
        """Like `submit`, but the future gets `convert(answer)`, which saves each request a second future.

        `convert` runs under the lock, so it must neither block nor raise.
        """
        return self._submit(events.ClientRequest(next(self._request_ids), operation, forwarded_by), convert)

    def submit_peer_message(self, message: messages.PeerMessage, source: str) -> Future[messages.PeerAnswer]:
        """Submit a peer's message. `source` is its advertised address, or empty if it sent none.

        Raises:
            WouldBlock: This thread must not block, and the core is busy.
        """
        request_id = next(self._request_ids)
        return self._submit(events.PeerRequest(request_id=request_id, source=source, message=message))

    def deliver(self, event: events.NodeEvent) -> None:
        """Pass an event to the core and wait until it is processed. Exceptions are logged, not raised."""
        try:
            self._handle(event)
        except Exception as error:  # noqa: BLE001 - A bug in one event must not kill the calling thread.
            self._log_core_error(event, error)

    def change_members(self, addresses: tuple[str, ...]) -> None:
        """Replace the member list (R16). This node adds itself if it is missing."""
        self._handle(events.MembersChanged(addresses))
        with self._lock:
            self._peers.keep_only(addresses)

    def _apply_member_list(self, members: MemberList) -> None:
        try:
            with self._lock:
                self._peers.set_dial_addresses(members.dial)
            self.on_members_changed(members)
        except Exception as error:  # noqa: BLE001 - A bug in one event must not kill the polling thread.
            self._log_core_error(events.MembersChanged(members.addresses), error)

    def _submit(self, event: events.RequestEvent, convert: _Conversion = None) -> Future[Any]:
        future: Future[Any] = Future()
        future.set_running_or_notify_cancel()
        may_block = this_thread.may_block
        if not self._lock.acquire(timeout=-1 if may_block else _NONBLOCKING_LOCK_TIMEOUT_S):
            raise WouldBlock
        try:
            if not self._running:
                raise Stopped("this node is not running")  # noqa: TRY301 - It goes into the future.
            if not may_block and self._would_forward(event):
                raise WouldBlock  # noqa: TRY301 - It is no Exception, so it reaches the caller.
            self._pending[event.request_id] = future, convert
            completions = self._handle_locked(event)
        except Exception as error:  # noqa: BLE001 - Every error is reported through the future.
            self._pending.pop(event.request_id, None)
            completions = [partial(future.set_exception, error)]
        finally:
            self._lock.release()
        for complete in completions:
            complete()
        return future

    def _would_forward(self, event: events.RequestEvent) -> bool:
        if isinstance(event, events.PeerRequest) or event.forwarded_by is not None:
            return False
        return self._core.would_forward(event.operation)

    def _handle(self, event: events.NodeEvent) -> None:
        with self._lock:
            completions = self._handle_locked(event)
        for complete in completions:
            complete()

    def _handle_locked(self, event: events.NodeEvent) -> list[_Completion]:
        """Pass an event to the core and perform its effects. The caller holds the lock."""
        cpu_start_s = time.thread_time()
        try:
            completions = []
            for effect in self._core.handle(event, time.monotonic()):
                completion = self._perform(effect)
                if completion is not None:
                    completions.append(completion)
            return completions
        finally:
            self._set_deadline(self._core.next_deadline())
            cpu_s = time.thread_time() - cpu_start_s
            self.counters.add("core_cpu_seconds", type(event).__name__, amount=cpu_s)

    def _perform(self, effect: events.NodeEffect) -> _Completion | None:
        """Perform an effect without blocking. A reply is deferred, and returned as a completion."""
        match effect:
            case events.Reply(request_id, answer) | events.PeerReply(request_id, answer):
                return self._completion_for(request_id, answer)
            case events.CallPeer():
                self._peers.send(effect)
            case events.Notify():
                self.listeners.publish(effect)
            case events.Push():
                self.push_socket.put(effect)
                self.counters.add("pushes")
            case events.CheckInstance():
                self.health_prober.send(effect)
                self.counters.add("probes", effect.checker.kind.value)
            case events.LogEvent():
                self.counters.add("events", effect.event)
                self.log.write(effect.level, effect.event, **dict(effect.fields))
        return None

    def _completion_for(self, request_id: int, answer: Answer | messages.PeerAnswer) -> _Completion | None:
        pending = self._pending.pop(request_id, None)
        if pending is None:
            self.log.write("warning", "reply_to_nobody", request_id=request_id)
            return None
        future, convert = pending
        return partial(future.set_result, answer if convert is None else convert(answer))

    def _set_deadline(self, deadline_s: float | None) -> None:
        previous_s = self._deadline_s
        self._deadline_s = deadline_s
        # A later deadline needs no wake-up: the timer checks the deadline again when its wait ends.
        if deadline_s is not None and (previous_s is None or deadline_s < previous_s):
            self._deadline_moved.wake()

    def _run_timer(self) -> None:
        while self._running:
            self._record_lag()
            try:
                self._handle(events.Tick())
            except Exception as error:  # noqa: BLE001 - Without its timer, a dead node would look alive.
                self._log_core_error(events.Tick(), error)
                self._wait_for_deadline(not_before_s=time.monotonic() + _FAILED_TICK_BACKOFF_S)
            else:
                self._wait_for_deadline(not_before_s=0.0)

    def _record_lag(self) -> None:
        """Record how late this tick is. Lag comes from a loaded machine or from a slow event."""
        with self._lock:
            lag_s = 0.0 if self._deadline_s is None else max(0.0, time.monotonic() - self._deadline_s)
        self.counters.add("loop_lag_seconds", amount=lag_s)
        self.counters.record_max("loop_lag_seconds_highest", lag_s)

    def _wait_for_deadline(self, not_before_s: float) -> None:
        while self._running:
            with self._lock:
                due_s = math.inf if self._deadline_s is None else max(self._deadline_s, not_before_s)
            remaining_s = due_s - time.monotonic()
            if remaining_s <= 0:
                return
            self._deadline_moved.wait(remaining_s)

    def _log_core_error(self, event: events.NodeEvent, error: Exception) -> None:
        fields = {"while": type(event).__name__, "error": repr(error)}
        self.log.write("error", "core_fault", **fields)


def wait_for_reply[ReplyT, Reply](future: Future[ReplyT]) -> ReplyT:
    """Return the result of a submission.

    Raises:
        OutcomeUnknown: No reply arrived in time.
        NodeError: The submission failed.
    """
    try:
        return result_within(future, _REPLY_TIMEOUT_S)
    except TimeoutError as error:
        message = f"no reply within {_REPLY_TIMEOUT_S:.0f} s; the request may or may not have taken effect"
        raise OutcomeUnknown(message) from error
