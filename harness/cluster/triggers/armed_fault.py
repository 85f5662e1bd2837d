"""The thread that injects a fault as soon as its event happens."""

import os
import select
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import Protocol

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.features import Feature
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.waiting.waits import ConditionNotMet
from cutheal.harness.faults.cause import caused_by
from cutheal.harness.faults.events import Event, EventWatch
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

POLL_MS = 2
"""How often a watch without a descriptor is polled."""

_POLL_TIMEOUT_MAX_MS = 2**31 - 1


class Action(Protocol):
    """What a trigger does when its event happens."""

    def accepts(self, event: Event) -> bool:
        """Return whether the fault can start at this event. If not, the trigger waits for the next one."""

    def start(self, event: Event) -> None:
        """Inject the fault, and verify it."""

    def end(self) -> None:
        """End the fault, without waiting for a node to become ready."""

    def await_recovery(self) -> None:
        """Wait until a node that `end` has restarted is ready, unless other faults may prevent that."""


class ArmedFault:
    """A fault that waits for an event, from the moment at which it is created.

    Attributes:
        node: The node at which the event has happened, once the fault has started.
    """

    def __init__(
        self,
        cluster: ClusterParts,
        description: str,
        open_watch: Callable[[], EventWatch],
        action: Action,
        for_s: float | None,
    ) -> None:
        self.description = description
        self.node: str | None = None
        self._cluster = cluster
        self._action = action
        self._for_real_s = None if for_s is None else for_s * cluster.time_scale
        self._is_active = False
        self.active_since = 0.0
        self.is_healed = False
        self.is_cancelled = False
        """Whether it ends early through no fault of its own, so that a missing event is no error."""
        self._is_reported = False
        """Whether the test has had its chance to learn that the fault did not start."""
        self._problem: Exception | None = None
        self._watch = open_watch()
        self._seen = ""
        self._stop_read_fd, self._stop_write_fd = os.pipe()
        self._nodes = cluster.nodes
        for node in self._nodes:
            node.state.armed_triggers.add(self)
        self._has_finished = threading.Event()
        """The thread sets it last. After an interrupted `join`, `Thread.is_alive` can be wrong."""
        self._thread = threading.Thread(target=self._run, name="cutheal-trigger", daemon=True)
        self._thread.start()

    @property
    def has_started(self) -> bool:
        """Whether the event has happened and the fault was verified."""
        return self.node is not None

    def wait(self, *, within_s: float = 60.0) -> None:
        """Wait until the event has happened and the fault is verified."""

        def is_settled() -> bool:
            return self.has_started or self._has_finished.is_set()

        with suppress(ConditionNotMet):
            self._cluster.waits.wait(self.description, is_settled, bool, within_s)
        if not self.has_started:
            self.finish(requires_event=True)
            # The event came while the thread was being stopped, so the fault is over already.
            raise FaultNotApplied.because(f"{self.description}: it did not start within {within_s:g} s")

    def finish(self, *, requires_event: bool) -> None:
        """Disarm the fault and end it. Raise if it has failed, or has not started although it had to."""
        if self.is_healed:
            return
        try:
            self.disarm(ends_fault=True)
        except BaseException:
            self.disarm(ends_fault=True)  # Ctrl-C or the test's timeout may have struck before the end.
            raise
        finally:
            self.is_healed = True
        if (requires_event and not self.is_cancelled) or self._problem is not None:
            self.require_started()
        self._is_reported = True

    def await_recovery(self) -> None:
        """Wait for a node that the end of the fault has restarted."""
        if self.is_healed and self.has_started:
            self._action.await_recovery()

    def disarm(self, *, ends_fault: bool = False) -> None:
        """Stop the thread. An event that has already happened still starts the fault first."""
        try:
            if not self._has_finished.is_set():
                os.write(self._stop_write_fd, b"x")
                self._has_finished.wait()
            self._thread.join()
            if ends_fault:
                self._end()
        finally:
            self._release_nodes()
        if self._stop_read_fd >= 0:
            os.close(self._stop_read_fd)
            os.close(self._stop_write_fd)
            self._stop_read_fd = self._stop_write_fd = -1

    def require_started(self) -> None:
        """Raise what kept the fault from starting, but only once."""
        if self._is_reported:
            return
        self._is_reported = True
        if self._problem is not None:
            raise self._problem
        if not self.has_started:
            raise FaultNotApplied.because(f"{self.description}: the event never happened; {self._seen}")

    def _release_nodes(self) -> None:
        """Let `restart` wait for its node again, because this fault is no longer in its way."""
        for node in self._nodes:
            node.state.armed_triggers.discard(self)

    def _run(self) -> None:
        try:
            try:
                self._start_at_event()
            finally:
                self._watch.close()  # Only now is a message delivered that has triggered the fault.
            if self._is_active and self._for_real_s is not None:
                self._sleep(min(self._for_real_s * 1000, _POLL_TIMEOUT_MAX_MS))
                self._end()
        except Exception as problem:  # noqa: BLE001 - `wait` or `heal` raises it in the test's thread
            self._problem = problem
        finally:
            if not self._is_active:
                self._release_nodes()
            self._has_finished.set()

    def _start_at_event(self) -> None:
        is_stopped = False
        while True:
            while (event := self._watch.poll()) is not None:
                if self._action.accepts(event):
                    with caused_by(event.cause):
                        self._action.start(event)
                    self._is_active = True
                    self.active_since = monotonic()
                    self.node = event.node
                    return
            if is_stopped:
                self._seen = self._watch.seen()
                return
            wake_fd = self._watch.wake_fd
            is_stopped = self._sleep(POLL_MS if wake_fd is None else None, wake_fd)

    def _sleep(self, timeout_ms: float | None, wake_fd: int | None = None) -> bool:
        """Wait for a timeout or a descriptor. Return whether the thread was told to stop."""
        poller = select.poll()
        poller.register(self._stop_read_fd, select.POLLIN)
        if wake_fd is not None:
            poller.register(wake_fd, select.POLLIN)
        return any(fd == self._stop_read_fd for fd, _ in poller.poll(timeout_ms))

    def _end(self) -> None:
        if self._is_active:
            self._is_active = False
            self._action.end()


class ArmedFaults(Feature):
    """The faults that a test has tied to an event."""

    def __init__(self) -> None:
        self.waiting: list[ArmedFault] = []

    def disarm(self, *, requires_events: bool) -> None:
        """Disarm all of them. With `requires_events`, raise FaultNotApplied if one has not started."""
        with ExitStack() as steps:
            for armed in self.waiting:
                if requires_events:
                    steps.callback(armed.require_started)
                steps.callback(armed.disarm)
            self.waiting.clear()
