"""Runs concurrent clients against a system and records their operations in a Jepsen-style history.

A seed determines which operations each client performs, but not their timing. An invocation is recorded
before the request is sent, and its completion after the response arrives. An operation therefore takes effect
between its two events or, if its outcome is indeterminate, at any time after the first.
"""

import threading
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count
from typing import Protocol, Self

from cutheal.execution.clock import monotonic
from cutheal.execution.coroutines import resolve_awaitable
from cutheal.harness.checkers.history import Call, HistoryWriter, Json, Kind
from cutheal.harness.checkers.operation import FINAL_READ_PREFIX
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for
from cutheal.harness.workload.call_generator import CallGenerator
from cutheal.harness.workload.plan import WorkloadPlan
from cutheal.outcomes.errors import CuthealError

ERROR_BACKOFF_REAL_S = (0.01, 0.01, 0.02, 0.04, 0.08, 0.16)
"""The pauses after consecutive errors. A dead node refuses connections at once, so without a backoff the
clients would take the CPU away from the other nodes."""

FAST_RESPONSE_REAL_S = 0.05

FAST_RESPONSES_PER_NEW_CLIENT = 10
"""Another client joins after this many consecutive fast responses."""

PAUSE_WITHIN_REAL_S = 1.0

ADDED_PROCESSES = 1_000_000
"""The process IDs of a client that is added begin at a multiple of this."""

STOP_TIMEOUT_REAL_S = 30.0
"""A client that takes longer than this to stop presumably makes requests without a timeout."""


class Refused(CuthealError):
    """Raise this in a client if an operation definitely had no effect. The history records a `fail`.

    Example:
        if response.status == 409:
            raise Refused("another client has changed the row")

    """


class Indeterminate(CuthealError):
    """Raise this in a client if an operation may have taken effect, or still may. It is recorded as `info`.

    Example:
        try:
            connection.write(key, value)
        except TimeoutError as error:
            raise Indeterminate(str(error)) from None

    """


class Unreplicated(CuthealError):
    """Raise this in the `add` of a set if the leader has committed the write while a replica was away.

    The write counts as acknowledged. It may be lost only if another fault or another leader follows.

    Example:
        client.sadd(key, value)
        if not client.info("replication")["connected_slaves"]:
            raise Unreplicated
    """


class WorkloadStuck(CuthealError):
    """A client did not return from an operation after its workload was stopped.

    Example:
        requests.get(url)  # This can block forever under a partition; pass timeout=.

    """


class Client(Protocol):
    """A client of the system under test. One thread uses it, and its methods may be coroutine functions.

    Example:
        class StoreClient:
            asks = "s1"

            def do(self, call):
                return self.api.read(call.key) if call.f == "read" else self.api.write(call.key, call.value)

            def close(self):
                self.api.close()

    """

    def do(self, call: Call) -> Awaitable[Json] | Json:
        """Perform an operation, and return the value that it read, or None.

        Raises:
            Refused: The operation definitely had no effect.
            Indeterminate: The operation may or may not have taken effect.
        """
        ...

    @property
    def asks(self) -> str:
        """The name of the node that receives the next request, which is recorded in the history."""
        ...

    def close(self) -> Awaitable[None] | None:
        """Close the client's connections."""
        ...


class Workload:
    """A context manager that runs concurrent clients, each in its own thread, until `stop` is called.

    Example:
        with Workload(plan, recording.writer, lambda number: StoreClient(cluster.nodes[number % 3])) as work:
            cluster.wait_until(lambda: work.acknowledged, lambda count: count > 20, within_s=600)

    Args:
        plan: The number of clients and their operations.
        writer: Records the history.
        connect: Creates the client with a number, counted from 0. It is called in that client's thread.

    """

    def __init__(
        self,
        plan: WorkloadPlan,
        writer: HistoryWriter,
        connect: Callable[[int], Awaitable[Client] | Client],
    ) -> None:
        self._plan = plan
        self._writer = writer
        self._stopping = threading.Event()
        self._unpaused = threading.Event()
        self._unpaused.set()
        self._lock = threading.Lock()
        self._client_errors: list[BaseException] = []
        self._acknowledged = 0
        self._in_flight = 0
        self._fast_streak = 0
        self._started_clients = plan.begin_with or plan.clients
        self._calls = [CallGenerator(plan, number) for number in range(plan.clients)]
        self._threads = [
            self._new_thread(number, partial(connect, number), calls)
            for number, calls in enumerate(self._calls)
        ]
        self._added_threads: list[threading.Thread] = []
        self._departed: set[str] = set()
        """The nodes whose clients end after their current operation."""

    def __enter__(self) -> Self:
        for thread in self._threads[: self._started_clients]:
            thread.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.stop(is_quiet=kind is not None)

    @property
    def acknowledged(self) -> int:
        """The number of operations other than reads that have been acknowledged so far."""
        self._raise_client_error()
        return self._acknowledged

    @property
    def in_flight(self) -> int:
        """The number of operations that are in progress."""
        return self._in_flight

    def stop(self, *, is_quiet: bool = False) -> None:
        """Stop the clients and wait for their operations in flight. With `is_quiet`, raise nothing.

        Raises:
            WorkloadStuck: A client did not stop.
            BaseException: A client raised something other than `Refused` or `Indeterminate`.
        """
        self._stopping.set()
        deadline = monotonic() + STOP_TIMEOUT_REAL_S
        # A thread only starts later ones, so joining in order cannot miss a thread that starts meanwhile.
        threads = [*self._threads, *self._added_threads]
        for thread in threads:
            if thread.ident is not None:
                thread.join(max(0.0, deadline - monotonic()))
        stuck = [thread.name for thread in threads if thread.is_alive()]
        if is_quiet:
            return
        self._raise_client_error()
        if stuck:
            raise WorkloadStuck(
                f"{', '.join(stuck)} did not stop within {STOP_TIMEOUT_REAL_S:g} s; "
                "give every request a timeout"
            )

    @contextmanager
    def _paused(self, within_real_s: float = PAUSE_WITHIN_REAL_S) -> Iterator[None]:
        """Begin no operation during a block, in which a drill or a comparison needs the nodes to itself."""
        with self._lock:
            self._unpaused.clear()
        try:
            with suppress(WaitTimeout):  # An operation that hangs gets no response either.
                wait_for("the clients to pause", lambda: not self._in_flight, bool, within_real_s)
            yield
        finally:
            self._unpaused.set()

    def _add_client(self, connect: Callable[[], Client]) -> None:
        """Start a further client, for a node that has joined or in place of one that has left."""
        if not self._stopping.is_set():
            process = ADDED_PROCESSES * (len(self._added_threads) + 1)
            self._added_threads.append(self._new_thread(process, connect, self._calls[0].fork(process)))
            self._added_threads[-1].start()

    def _end_clients_of(self, node: str) -> None:
        """Let the clients of a node begin no further operation."""
        self._departed.add(node)

    def _new_thread(
        self, process: int, connect: Callable[[], Awaitable[Client] | Client], calls: CallGenerator
    ) -> threading.Thread:
        run = partial(self._run, process, connect, calls)
        return threading.Thread(target=run, name=f"cutheal-client-{process}", daemon=True)

    def _run(
        self, process: int, connect: Callable[[], Awaitable[Client] | Client], calls: CallGenerator
    ) -> None:
        try:
            client = resolve_awaitable(connect())
            try:
                self._run_operations(process, client, calls)
            finally:
                resolve_awaitable(client.close())
        except BaseException as error:  # noqa: BLE001 - the test's thread raises it again
            self._client_errors.append(error)
            self._stopping.set()

    def _begin_operation(self, client: Client) -> bool:
        """Wait out a pause, and count an operation as in flight. Return False if the client has to end."""
        while self._unpaused.wait() and not self._stopping.is_set():
            with self._lock:
                if self._departed and client.asks in self._departed:
                    return False
                if self._unpaused.is_set():
                    self._in_flight += 1
                    return True
        return False

    def _run_operations(self, process: int, client: Client, calls: CallGenerator) -> None:
        error_streak = 0
        while self._begin_operation(client):
            call = self._adapt(calls.next_call(), client)
            started = monotonic()
            kind, result = perform(self._writer, process, client, call)
            is_fast = kind is Kind.OK and monotonic() - started < FAST_RESPONSE_REAL_S
            self._count_completion(is_acknowledged=kind is Kind.OK and call.f != "read", is_fast=is_fast)
            if kind is Kind.OK:
                calls.learn(call, result)
            if kind is Kind.INFO:
                # The operation stays open forever, so the client continues under a new process ID.
                process += self._plan.clients
            error_streak = 0 if kind is Kind.OK else min(error_streak + 1, len(ERROR_BACKOFF_REAL_S))
            pause_real_s = ERROR_BACKOFF_REAL_S[error_streak - 1] if error_streak else self._plan.think_real_s
            if pause_real_s:
                self._stopping.wait(pause_real_s)

    def _adapt(self, call: Call, _client: Client) -> Call:
        """Return the call that a client performs in place of a generated one."""
        return call

    def _count_completion(self, *, is_acknowledged: bool, is_fast: bool) -> None:
        """Count a completed operation, and start another client after a streak of fast responses."""
        with self._lock:
            self._in_flight -= 1
            self._acknowledged += is_acknowledged
            self._fast_streak = self._fast_streak + 1 if is_fast else 0
            can_grow = self._started_clients < len(self._threads) and not self._stopping.is_set()
            if self._fast_streak < FAST_RESPONSES_PER_NEW_CLIENT or not can_grow:
                return
            self._fast_streak = 0
            self._threads[self._started_clients].start()
            self._started_clients += 1

    def _raise_client_error(self) -> None:
        if self._client_errors:
            raise self._client_errors[0]


def perform(writer: HistoryWriter, process: int | str, client: Client, call: Call) -> tuple[Kind, Json]:
    """Perform an operation, record it, and return its outcome with the result or the error message.

    A `write_many` is recorded as one write for each key, each by a separate process. Any exception other than
    those of this module propagates, and leaves the operation open in the history.
    """
    node = client.asks
    recorded = [(process, call)]
    if call.f == "write_many":
        recorded = [
            (f"{process}:{key}", Call(f="write", key=key, value=value)) for key, value in call.value.items()
        ]
    for process_id, invocation in recorded:
        writer.write(process_id, Kind.INVOKE, invocation, node=node)
    is_unreplicated = False
    try:
        result = resolve_awaitable(client.do(call))
    except Unreplicated:
        result, is_unreplicated = None, True
    except (Refused, Indeterminate) as error:
        kind = Kind.FAIL if isinstance(error, Refused) else Kind.INFO
        for process_id, invocation in recorded:
            writer.write(
                process_id, kind, invocation, error=str(error), served_by=_other_serving_node(client, node)
            )
        return kind, str(error)
    has_result = call.f == "read" or (result is not None and call.f != "write_many")
    for process_id, invocation in recorded:
        completion = Call(f=invocation.f, key=invocation.key, value=result) if has_result else invocation
        writer.write(
            process_id,
            Kind.OK,
            completion,
            served_by=_other_serving_node(client, node),
            unreplicated=is_unreplicated,
        )
    return Kind.OK, result


def _other_serving_node(client: Client, addressed_node: str) -> str | None:
    """Return the node that served the last operation, if the client knows that it was another one."""
    served_by: str | None = getattr(client, "served_by", None)
    return None if served_by == addressed_node else served_by


def read_each(writer: HistoryWriter, client: Client, keys: Sequence[str], *, within_real_s: float) -> None:
    """Read every key, with retries. A checker needs these final reads to find lost writes."""
    attempt_numbers = count(1)

    def read(key: str) -> Kind:
        kind, _ = perform(
            writer, f"{FINAL_READ_PREFIX}{next(attempt_numbers)}", client, Call(f="read", key=key)
        )
        return kind

    for key in keys:
        wait_for(f"a read of {key}", partial(read, key), lambda kind: kind is Kind.OK, within_real_s)
