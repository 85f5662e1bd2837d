"""Implements `cluster.drill()`: the test's thread calls the operation, while another stages the event."""

import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from typing import cast

from cutheal.execution.clock import monotonic
from cutheal.execution.coroutines import running_loop, wait_in_thread
from cutheal.harness.checkers.history import Call, HistoryWriter, Kind
from cutheal.harness.checkers.operation import FINAL_READ_PREFIX
from cutheal.harness.cluster.checks.recording import Recording
from cutheal.harness.cluster.drills import records
from cutheal.harness.cluster.drills.application import Application
from cutheal.harness.cluster.drills.calling import greenlets
from cutheal.harness.cluster.drills.calling.caller import WORK_KEY, Caller
from cutheal.harness.cluster.drills.calling.event_loops import plan_for_loop
from cutheal.harness.cluster.drills.calling.ledger import Ledger
from cutheal.harness.cluster.drills.drill_log import Drills
from cutheal.harness.cluster.drills.examiner import Examiner, Target
from cutheal.harness.cluster.drills.plan import CALL, DrillPlan
from cutheal.harness.cluster.drills.results import (
    HISTORY_NAME,
    DrillRecord,
    DrillResult,
    DrillVerdict,
    NotRecovered,
)
from cutheal.harness.cluster.drills.staging.node_target import NodeTarget, find_node
from cutheal.harness.cluster.drills.staging.system_target import SystemTarget, check_system
from cutheal.harness.cluster.drills.verdict.account import final_read
from cutheal.harness.cluster.drills.verdict.judgment import judge
from cutheal.harness.cluster.nodes.host_sockets import from_this_host
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.systems.failover import only_system, step_timeout_s
from cutheal.harness.faults.active import mark_block_exit
from cutheal.harness.machine.waits.interruption import RETRY_REAL_S, InterruptibleCalls
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for
from cutheal.harness.plan.group import Part
from cutheal.harness.programs.protocol import Unsupported
from cutheal.outcomes.errors import CuthealError
from cutheal.outcomes.verdicts import Case

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


LAST_CALL_REAL_S = 1.0
"""After a failure, a call gets this long to end by itself, which leaves its client in a better state."""

INTERRUPT_FOR_REAL_S = 5.0


class Drill:
    """The threads of one drill. `Cluster.drill` documents the errors."""

    def __init__(self, parts: ClusterParts, plan: DrillPlan, system: Part | None = None) -> None:
        parts.deployment.require(CALL)
        self._make_target: Callable[[Application], Target]
        if plan.node is None:
            system = system or only_system(
                parts.deployment.plan, "drill(...)", "to drill a single node, pass node="
            )
            check_system(parts, system, plan.event)
            self._make_target = partial(SystemTarget, parts, system, plan)
        else:
            self._make_target = partial(NodeTarget, parts, find_node(parts, plan.node), plan)
        self._parts, self._plan, self._system = parts, plan, system
        self._stopping = threading.Event()
        self._conductor = InterruptibleCalls()
        self._guard = greenlets.BlockageGuard()
        self._loop = running_loop()
        self._result: DrillResult | None = None
        self._errors: list[BaseException] = []

    def start(self) -> DrillResult:
        """Run the drill. If its functions need the test's event loop, return a coroutine that runs it."""
        plan = plan_for_loop(self._plan)
        if plan is None:
            return self._run()
        self._plan = plan
        self._parts.faults.untested[self] = (
            f"the drill never ran; in an asynchronous test, write `await {CALL}`"
        )
        return cast("DrillResult", self._run_beside_loop())

    async def _run_beside_loop(self) -> DrillResult:
        del self._parts.faults.untested[self]
        return await wait_in_thread(self._run)

    def _run(self) -> DrillResult:
        plan = self._plan
        if self._system:
            self._parts.waits.wait_primary(self._system, step_timeout_s(self._parts))
        ledger = None if plan.done is None else Ledger(plan.done, plan.callers, plan.within_real_s)
        with Recording(self._parts, HISTORY_NAME) as recording:
            callers = [
                Caller(index, plan.operation, recording.writer, ledger) for index in range(plan.callers)
            ]
            application = Application(self._parts, callers, ledger, self._loop)
            with application.thread_deaths.watching(), self._guard:
                self._run_threads(application, self._make_target(application))
            if ledger and callers[0].is_resting:
                _write_final_read(recording.writer, ledger)
        if any(isinstance(error, NotRecovered) for error in self._errors) and running_loop() is None:
            _close_django_connections()
        return self._outcome()

    def _run_threads(self, application: Application, target: Target) -> None:
        first, *further = application.callers
        conductor = threading.Thread(
            target=self._conduct, args=[application, target], name="cutheal-drill", daemon=True
        )
        try:
            conductor.start()
            threading.Thread(
                target=self._watch, args=[application, conductor], name="watchdog of a drill", daemon=True
            ).start()
            for caller in further:
                run = from_this_host(partial(self._run_further_caller, caller))
                threading.Thread(
                    target=copy_context().run, args=[run], name="caller of a drill", daemon=True
                ).start()
            first.run(self._stopping)
            conductor.join()
        finally:  # After Ctrl-C or the test's timeout, the event must not go on.
            self._stopping.set()
            while conductor.is_alive():
                self._conductor.interrupt()
                conductor.join(RETRY_REAL_S)

    def _run_further_caller(self, caller: Caller) -> None:
        try:
            caller.run(self._stopping)
        except BaseException as error:  # noqa: BLE001 - it is raised in the test's thread, as for `pytest.fail`
            self._errors.append(error)
            self._conductor.interrupt()
        finally:
            _close_django_connections()

    def _watch(self, application: Application, conductor: threading.Thread) -> None:
        while conductor.is_alive():
            self._guard.note_progress()
            for watch in application.restart_watches:
                watch.note_process()
            if self._guard.has_intervened:
                application.abandon(Unsupported(greenlets.BLOCKED, call=CALL))
            if application.ledger:
                application.ledger.interrupt_if_blocked()
            conductor.join(RETRY_REAL_S)

    def _conduct(self, application: Application, target: Target) -> None:
        remedy = "make the operation work without a fault first"
        earlier = {drill.verdict for drill in self._parts.features[Drills].records}
        if earlier & {DrillVerdict.NOT_RECOVERED, DrillVerdict.EXITED}:
            remedy = "if an earlier drill has left the application broken, restart the application"
        examiner = Examiner(application, target, self._plan.within_real_s, remedy)
        self._result = self._attempt(lambda: self._examine(examiner, application))
        was_aborted = self._stopping.is_set()
        self._stopping.set()
        if examiner.needs_restoration and not was_aborted:
            self._attempt(target.restore)
        self._end_calls(application)

    def _examine(self, examiner: Examiner, application: Application) -> DrillResult:
        since = monotonic()
        try:
            transcript = examiner.run()
            judgment = judge(transcript, self._plan.allowed)
            if judgment.has_only_missed_its_moment:
                self._parts.observations.add(
                    Case.DETAIL, f"{self._plan.event}: The event missed its moment, and was staged again."
                )
                transcript = examiner.run_again()
                judgment = judge(transcript, self._plan.allowed)
        except CuthealError as error:
            self._keep(records.of_error(self._parts, self._plan, error, since, application.snapshot()))
            raise
        record = records.of_judgment(self._parts, self._plan, transcript, judgment)
        self._keep(record)
        self._parts.observations.extend(
            doubt._replace(text=f"{record.title}: {doubt.text}") for doubt in judgment.doubts
        )
        if judgment.verdict is not DrillVerdict.RECOVERED:
            raise NotRecovered(judgment.message)
        return judgment.result

    def _keep(self, record: DrillRecord) -> None:
        self._parts.features[Drills].records.append(record)
        self._parts.result_rows.append(records.row_of(record))

    def _attempt[T](self, step: Callable[[], T]) -> T | None:
        try:
            return self._conductor.call(step)
        except BaseException as error:  # noqa: BLE001 - it is raised in the test's thread
            mark_block_exit(error)
            self._errors.append(error)
            return None

    def _end_calls(self, application: Application) -> None:
        def have_ended() -> bool:
            return all(caller.has_ended for caller in application.callers)

        with suppress(WaitTimeout):
            within_real_s = LAST_CALL_REAL_S if self._errors else self._plan.within_real_s
            wait_for("the last calls", have_ended, bool, within_real_s)
        try:
            wait_for(
                "blocked calls to end",
                have_ended,
                bool,
                INTERRUPT_FOR_REAL_S,
                RETRY_REAL_S,
                interrupt=application.interrupt,
            )
        except WaitTimeout:
            verdict = "".join(f": {error}" for error in self._errors[:1])
            self._parts.nodes[0].state.on_progress(
                f"the drill is over, but its last call is blocked and cannot be interrupted{verdict}"
            )

    def _outcome(self) -> DrillResult:
        if not self._errors:
            assert self._result is not None, "the examiner returns a result or raises"
            return self._result
        first, *others = self._errors
        for other in others:
            first.add_note(f"and then {type(other).__name__}: {other}")
            # The test may expect the first error, and would then pass with a system that is broken.
            self._parts.faults.untested[self] = f"the drill could not restore the cluster: {other}"
        raise first


def _write_final_read(writer: HistoryWriter, ledger: Ledger) -> None:
    process = f"{FINAL_READ_PREFIX}1"
    writer.write(process, Kind.INVOKE, Call(f="read", key=WORK_KEY))
    writer.write(process, Kind.OK, Call(f="read", key=WORK_KEY, value=[*final_read(ledger.log)]))


def _close_django_connections() -> None:
    """Close those of this thread. pytest-django cannot clean up with a broken one, or beside an open one."""
    if "django.db" in sys.modules and sys.modules["django.conf"].settings.configured:
        sys.modules["django.db"].connections.close_all()
