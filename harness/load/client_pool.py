"""Runs the clients of a load in this process, each in a thread of its own.

An exception from the operation is either a failed request, which is counted, or a bug in the test. A bug
stops the load, and is raised again in the thread that started it.
"""

import math
import threading
from collections.abc import Iterable, Sequence
from itertools import chain, takewhile

from cutheal.execution.clock import monotonic
from cutheal.execution.coroutines import resolve_awaitable
from cutheal.harness.http.request_count import counting_requests
from cutheal.harness.load.error_kinds import error_kind
from cutheal.harness.load.load_client import LoadClient, LoadOperation
from cutheal.harness.load.load_plan import LoadPlan, scheduled_times_s
from cutheal.harness.load.samples import CompletedCall, SampleWriter
from cutheal.harness.programs.rejections import rejection_of

EXAMPLE_CHARS_MAX = 300

STUCK_AFTER_S = 30.0
"""An operation that is still running this long after the end of the load is taken to have no timeout."""

ERROR_BACKOFF_S = 0.010
"""The pause after an error in a closed loop. Without it, a dead node would be refusing in a busy loop."""


class ClientPool:
    """The threads that send one process's share of a load."""

    def __init__(
        self, plan: LoadPlan, clients: Sequence[LoadClient], operation: LoadOperation, writer: SampleWriter
    ) -> None:
        self._plan = plan
        self._operation = operation
        self._writer = writer
        self._stopped_at = math.inf
        self._stopping = threading.Event()
        self._unsent_by_client: list[int] = []
        self.test_error: BaseException | None = None
        """The first exception from the operation that does not count as a failed request."""
        self._threads = [
            threading.Thread(
                target=self._run, args=[client], name=f"cutheal-load-{client.number}", daemon=True
            )
            for client in clients
        ]

    def start(self) -> None:
        """Start the threads. They wait for the load's start time by themselves."""
        self._writer.start()
        for thread in self._threads:
            thread.start()

    def stop(self) -> list[str]:
        """Stop sending, wait for the requests in flight, and write the last sample.

        Returns:
            The names of the threads that are stuck in the operation. They are abandoned.
        """
        self.stop_sending()
        deadline = monotonic() + STUCK_AFTER_S
        for thread in self._threads:
            thread.join(max(0.0, deadline - monotonic()))
        stuck = [thread.name for thread in self._threads if thread.is_alive()]
        test_error = None if self.test_error is None else _describe(self.test_error)
        self._writer.close(unsent=sum(self._unsent_by_client), test_error=test_error)
        return stuck

    def stop_sending(self) -> None:
        """Stop sending, without waiting for anything."""
        self._stopped_at = min(self._stopped_at, monotonic())
        self._stopping.set()

    def _run(self, client: LoadClient) -> None:
        try:
            client.prepare()
            if self._plan.is_open:
                self._run_open_loop(client)
            else:
                self._run_closed_loop(client)
        except BaseException as error:  # noqa: BLE001 - it is raised again in the test's thread
            error.add_note(f"raised by a load's operation, in the thread of client {client.number}")
            if isinstance(error, AttributeError) and len(client.nodes) > 1:
                error.add_note(f"its node is {client.node}; to choose the nodes, use load.run(nodes=[...])")
            if self.test_error is None:
                self.test_error = error
            self._stopping.set()
        finally:
            client.close()

    def _run_open_loop(self, client: LoadClient) -> None:
        schedule = (
            self._writer.begin + offset_s for offset_s in scheduled_times_s(self._plan, client.number)
        )
        for scheduled_at in schedule:
            if self._stopping.wait(max(0.0, scheduled_at - monotonic())):
                self._unsent_by_client.append(self._count_overdue(chain([scheduled_at], schedule)))
                return
            self._call(client, scheduled_at)

    def _count_overdue(self, scheduled_times: Iterable[float]) -> int:
        """Return how many of these requests were due before the load stopped."""
        if self._stopped_at == math.inf:  # A bug in the operation ended the load, so it has no stop time.
            return 0
        return sum(1 for _ in takewhile(lambda moment: moment < self._stopped_at, scheduled_times))

    def _run_closed_loop(self, client: LoadClient) -> None:
        self._stopping.wait(max(0.0, self._writer.begin - monotonic()))
        while not self._stopping.is_set():
            if not self._call(client, monotonic()):
                self._stopping.wait(ERROR_BACKOFF_S)

    def _call(self, client: LoadClient, scheduled_at: float) -> bool:
        """Run the operation once, record it, and return whether it succeeded."""
        sent_at = monotonic()
        kind = example = None
        try:
            with counting_requests() as requests:
                result = resolve_awaitable(self._operation(client))
            if rejection := rejection_of(result, requests):
                kind, example = str(rejection.status), rejection.description[:EXAMPLE_CHARS_MAX]
        except Exception as error:
            if not client._is_failed_request(error):  # noqa: SLF001 - it is not meant for tests
                raise
            kind = error_kind(error)
            example = _describe(error)[:EXAMPLE_CHARS_MAX]
        ended_at = monotonic()
        self._writer.add(CompletedCall(ended_at, ended_at - scheduled_at, ended_at - sent_at, kind, example))
        return kind is None


def _describe(error: BaseException) -> str:
    return f"{type(error).__name__}: {error}"
