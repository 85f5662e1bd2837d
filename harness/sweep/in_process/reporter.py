"""Tells the sweep what happens in the worker, and asks it which request gets the fault."""

import os
import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from itertools import count
from typing import NamedTuple

from cutheal.execution.clock import monotonic_ns
from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.network.protocols.commands import Command, Reply, WireProtocol
from cutheal.harness.sweep.interception.hooks import capture_stack, set_scope
from cutheal.harness.sweep.recording.call_sites import Owner, Project, project_callers
from cutheal.harness.sweep.workers import messages

PREVIEW_CHARS_MAX = 200
BUFFERED_EVENTS_MAX = 1000

_IS_INSIDE_CLIENT: ContextVar[bool] = ContextVar("cutheal_is_inside_client", default=False)
_IS_HIDING: ContextVar[bool] = ContextVar("cutheal_is_hiding", default=False)


class Destination(NamedTuple):
    """Where a client's requests go. `messages.CallStarted` describes the attributes."""

    protocol: WireProtocol
    address: str
    has_socket: bool = False
    is_forkable: bool = False


class Call(NamedTuple):
    """An announced request, and the fault that it gets."""

    number: int
    fault: SweepFault | None


class Reporter:
    """The worker's end of the channel. Events wait for the next message unless they need a response.

    Attributes:
        command: The command for the current run.
        is_in_request: Whether a web application is handling a request of the test.
        epoch: Changes whenever an operation begins or ends.

    """

    def __init__(self, channel: messages.Channel[messages.ToWorker], *, keeps_bodies: bool) -> None:
        self.command = messages.RunTest("")
        self.project: Project | None = None
        self.is_in_request = False
        self.epoch = 0
        self._channel = channel
        self._keeps_bodies = keeps_bodies
        self._getpid = os.getpid
        self._pid = os.getpid()
        self._lock = threading.RLock()
        self._is_exchanging = False
        self._is_in_body = False
        self._events: list[messages.Event] = []
        self._call_numbers = count()
        self._hidden: Counter[WireProtocol] = Counter()
        self._is_project_stack: dict[int, bool] = {}

    @property
    def is_in_body(self) -> bool:
        """Whether the body of a test is running in this process, and not in one that the test has forked."""
        return self._is_in_body and self._getpid() == self._pid

    @property
    def is_watching_body(self) -> bool:
        """Whether the body is running, and the sweep needs its effect."""
        watch = self.command.watch
        return self.is_in_body and watch is not None and watch.covers(messages.BODY)

    @property
    def is_recording(self) -> bool:
        """Whether a hook should report a request. One client may be built on another that has hooks too."""
        return self.is_in_body and not _IS_INSIDE_CLIENT.get()

    @property
    def is_inside_client(self) -> bool:
        """Whether the current call was made by a client that has hooks of its own."""
        return _IS_INSIDE_CLIENT.get()

    @property
    def is_hiding(self) -> bool:
        """Whether the current call is the sweep's own, or is part of one that has been reported."""
        return _IS_HIDING.get()

    def set_in_body(self, *, is_running: bool) -> None:
        """Note that the body of the test begins or ends."""
        self._is_in_body = is_running
        self._publish_scope()
        self.send(messages.BodyChanged(is_running))

    def adopt_fork(self, command: messages.RunTest) -> None:
        """Take over the channel in a fork, while its parent waits."""
        self._pid = self._getpid()
        self._lock = threading.RLock()
        self.command = command

    def owner_of(self, filename: str) -> Owner | None:
        """Return whose code a file is. That is not known until the tests have been collected."""
        return self.project.owner_of(filename) if self.project else None

    def is_called_by_application(self) -> bool:
        """Return whether the current call comes from the project's code, and not from a test or a fixture."""
        if not self.is_in_body or self.is_in_request or self.project is None:
            return self.is_in_body
        stack = capture_stack()
        if stack.id not in self._is_project_stack:
            locations = [self.project.locate(*frame) for frame in stack.frames]
            self._is_project_stack[stack.id] = bool(project_callers(locations))
        return self._is_project_stack[stack.id]

    def announce(self, destination: Destination, commands: Sequence[Command], text: str) -> Call:
        """Report a request that is about to be made inside the process."""
        stack, number = capture_stack(), next(self._call_numbers)
        event = messages.CallStarted(
            call=number,
            time_ns=monotonic_ns(),
            commands=tuple(commands),
            stack_id=stack.id,
            call_ids=stack.call_ids,
            preview=ascii(text[:PREVIEW_CHARS_MAX])[1:-1] if self._keeps_bodies else None,
            **destination._asdict(),
        )
        if self.command.has_fault or len(self._events) >= BUFFERED_EVENTS_MAX:
            return Call(number, self.send(event).fault)
        self.note(event)
        return Call(number, None)

    def complete(self, call: Call, reply: Reply) -> None:
        """Report that a request has been executed."""
        self.note(messages.CallEnded(call.number, reply))

    def note(self, event: messages.Event) -> None:
        """Report an event with the next message."""
        self._events.append(event)

    def send(self, event: messages.Event) -> messages.Proceed:
        """Report an event, and wait for the response."""
        with self._lock:
            self.note(event)
            if self._is_exchanging:  # A finalizer has interrupted the wait for an earlier response.
                return messages.Proceed()
            events, self._events = self._events, []
            response = self.exchange(messages.Events(tuple(events)))
        return response if isinstance(response, messages.Proceed) else messages.Proceed()

    def exchange(self, message: messages.FromWorker) -> messages.ToWorker | None:
        """Send a message after the events that precede it. There is no response once the sweep has ended."""
        if self._getpid() != self._pid:  # A forked child would take the responses that are meant for us.
            return None
        with self._lock:
            if self._events and not isinstance(message, messages.Events):
                self.send(self._events.pop())
            self._is_exchanging = True
            try:
                self._channel.send(message)
                return self._channel.receive()
            finally:
                self._is_exchanging = False

    def say_last(self, message: messages.RunFinished) -> None:
        """Send the last message of a fork, which gets no response."""
        if self._events:
            self.send(self._events.pop())
        self._channel.send(message)

    @contextmanager
    def inside_client(self) -> Iterator[None]:
        """Keep the hooks of lower layers from reporting the current call again."""
        token = _IS_INSIDE_CLIENT.set(True)
        try:
            yield
        finally:
            _IS_INSIDE_CLIENT.reset(token)

    @contextmanager
    def hiding(self, protocol: WireProtocol) -> Iterator[None]:
        """Keep the lower hooks and the proxy from reporting what is sent in a protocol."""
        has_socket = protocol is not WireProtocol.SQLITE
        self._hidden[protocol] += has_socket
        token = _IS_HIDING.set(True)
        try:
            if has_socket:
                self._publish_scope()
            with self.inside_client():
                yield
        finally:
            _IS_HIDING.reset(token)
            self._hidden[protocol] -= has_socket
            if has_socket:
                self._publish_scope()

    def _publish_scope(self) -> None:
        scope = messages.BODY_SCOPE if self._is_in_body else messages.FIXTURE_SCOPE
        if hidden := list(+self._hidden):
            scope = " ".join([messages.HIDDEN_SCOPE, *hidden])
        set_scope(scope, stacks=self._is_in_body)
