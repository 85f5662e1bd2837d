"""Implements `cluster.drill()`: the test's thread calls the operation, while another stages the event."""

import sys
import threading
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from math import inf
from typing import cast

from cutheal.coroutines import running_loop, wait_in_thread
from cutheal.harness.cluster.checks.recording import Recording
from cutheal.harness.cluster.drills.caller import Caller
from cutheal.harness.cluster.drills.examiner import Examiner
from cutheal.harness.cluster.drills.results import DRILLS, HISTORY_NAME, DrillResult, NotRecovered
from cutheal.harness.cluster.nodes.host_sockets import from_this_host
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.systems.failover import step_timeout_s
from cutheal.harness.cluster.systems.restoration import restore_system
from cutheal.harness.faults.active import mark_block_exit
from cutheal.harness.machine.waits.interruption import RETRY_REAL_S, InterruptibleCalls
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for
from cutheal.harness.programs.part import Part
from cutheal.harness.programs.protocol import Unsupported

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

CALL = "cluster.drill()"

CALLERS_MAX = 100

LAST_CALL_REAL_S = 1.0
"""After a failure, a call gets this long to end by itself, which leaves its client in a better state."""

INTERRUPT_FOR_REAL_S = 5.0


class Drill:
    """One drill. `Cluster.drill` documents the arguments and the errors."""

    def __init__(
        self,
        cluster: ClusterParts,
        part: Part,
        event: str,
        operation: Callable[[], object],
        *,
        within_real_s: float,
        callers: int,
        key: str | None,
    ) -> None:
        _check_arguments(event, operation, within_real_s, callers)
        _check_system(cluster, part, event)
        self._cluster, self._part, self._event, self._operation = cluster, part, event, operation
        self._within_real_s, self._caller_count, self._key = within_real_s, callers, key
        self._stopping = threading.Event()
        self._conductor = InterruptibleCalls()
        self._result: DrillResult | None = None
        self._errors: list[BaseException] = []

    def start(self) -> DrillResult:
        """Run the drill. If its operation needs the test's event loop, return a coroutine that runs it."""
        if running_loop() is None:
            return self._run()
        try:
            first = self._operation()
        except Exception:  # noqa: BLE001 - the drill calls it again, and reports that
            return self._run()
        if not isinstance(first, Awaitable):
            return self._run()
        self._cluster.faults.untested[self] = (
            f"the drill never ran; in an asynchronous test, write `await {CALL}`"
        )
        return cast("DrillResult", self._run_beside_loop(first))

    async def _run_beside_loop(self, first: Awaitable[object]) -> DrillResult:
        del self._cluster.faults.untested[self]
        operation, begun = self._operation, iter([first])

        async def in_loop() -> object:
            result = next(begun, None) or operation()
            return await result if isinstance(result, Awaitable) else result

        self._operation = in_loop
        return await wait_in_thread(self._run)

    def _run(self) -> DrillResult:
        self._cluster.waits.wait_primary(self._part, step_timeout_s(self._cluster))
        with Recording(self._cluster, HISTORY_NAME) as recording:
            callers = [
                Caller(number, self._operation, recording.writer) for number in range(self._caller_count)
            ]
            conductor = threading.Thread(
                target=self._conduct, args=[callers], name="cutheal-drill", daemon=True
            )
            try:
                conductor.start()
                for caller in callers[1:]:
                    run = from_this_host(partial(self._run_further_caller, caller))
                    threading.Thread(
                        target=copy_context().run, args=[run], name="caller of a drill", daemon=True
                    ).start()
                callers[0].run(self._stopping)
                conductor.join()
            finally:  # After Ctrl-C or the test's timeout, the event must not go on.
                self._stopping.set()
                while conductor.is_alive():
                    self._conductor.interrupt()
                    conductor.join(RETRY_REAL_S)
        if any(isinstance(error, NotRecovered) for error in self._errors) and running_loop() is None:
            _close_django_connections()
        return self._outcome()

    def _run_further_caller(self, caller: Caller) -> None:
        try:
            caller.run(self._stopping)
        except BaseException as error:  # noqa: BLE001 - it is raised in the test's thread, as for `pytest.fail`
            self._errors.append(error)
            self._conductor.interrupt()
        finally:
            _close_django_connections()

    def _conduct(self, callers: Sequence[Caller]) -> None:
        examiner = Examiner(self._cluster, self._part, callers, self._event, self._within_real_s)
        self._result = self._attempt(lambda: examiner.run(self._key))
        was_aborted = self._stopping.is_set()
        self._stopping.set()
        if examiner.has_begun_event and not was_aborted:
            self._attempt(lambda: restore_system(self._cluster, self._part))
        self._end_calls(callers)

    def _attempt(self, step: Callable[[], DrillResult | None]) -> DrillResult | None:
        try:
            return self._conductor.call(step)
        except BaseException as error:  # noqa: BLE001 - it is raised in the test's thread
            mark_block_exit(error)
            self._errors.append(error)
            return None

    def _end_calls(self, callers: Sequence[Caller]) -> None:
        def have_ended() -> bool:
            return all(caller.has_ended for caller in callers)

        def interrupt() -> None:
            for caller in callers:
                caller.interrupt()

        with suppress(WaitTimeout):
            wait_for(
                "the last calls", have_ended, bool, LAST_CALL_REAL_S if self._errors else self._within_real_s
            )
        try:
            wait_for(
                "blocked calls to end",
                have_ended,
                bool,
                INTERRUPT_FOR_REAL_S,
                RETRY_REAL_S,
                interrupt=interrupt,
            )
        except WaitTimeout:
            verdict = "".join(f": {error}" for error in self._errors[:1])
            self._cluster.nodes[0].state.on_progress(
                f"the drill is over, but cannot end its last call{verdict}"
            )

    def _outcome(self) -> DrillResult:
        if not self._errors:
            assert self._result is not None, "the examiner returns a result or raises"
            return self._result
        first, *others = self._errors
        for other in others:
            first.add_note(f"and then {type(other).__name__}: {other}")
            # The test may expect the first error, and would then pass with a system that is broken.
            self._cluster.faults.untested[self] = f"the drill could not restore {self._part}: {other}"
        raise first


def _close_django_connections() -> None:
    """Close those of this thread. pytest-django cannot clean up with a broken one, or beside an open one."""
    if "django.db" in sys.modules and sys.modules["django.conf"].settings.configured:
        sys.modules["django.db"].connections.close_all()


def _check_arguments(event: object, operation: object, within_real_s: object, callers: int) -> None:
    if event not in DRILLS:
        raise ValueError(f"{CALL}: expected one of the events {', '.join(DRILLS)}, got {event!r}")
    if not callable(operation):
        raise TypeError(
            f"{CALL}: expected a function, such as lambda: client.incr('visits'), got {operation!r}"
        )
    if not isinstance(within_real_s, int | float) or not 0 < within_real_s < inf:
        raise ValueError(
            f"{CALL}: within_real_s: expected a number of seconds above 0, got {within_real_s!r}"
        )
    if type(callers) is not int or not 1 <= callers <= CALLERS_MAX:
        raise ValueError(f"{CALL}: callers: expected an integer from 1 to {CALLERS_MAX}, got {callers!r}")


def _check_system(cluster: ClusterParts, part: Part, event: str) -> None:
    cluster.deployment.require(CALL)
    if part.key not in cluster.deployment.systems:
        raise Unsupported(
            "only a whole system can be drilled; use program=cutheal.systems.Nodecore()", call=CALL
        )
    if len(part.voters or part.programs) < 2 and event != "outage":
        raise Unsupported(
            f"{part} has one server, so none could take over; give it more with nodes=", call=CALL
        )
    if not cluster.leaders.is_undisturbed(cluster.deployment.nodes_of(part)):
        raise Unsupported(f"a node of {part} is down or cut off; call cluster.restore() first", call=CALL)
