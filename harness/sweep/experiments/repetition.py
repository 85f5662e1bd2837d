"""Runs one test again and again, and makes sure that no run fails because of an earlier fault."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from msgspec.structs import replace

from cutheal.execution.clock import monotonic
from cutheal.harness.machine.waits import waiting
from cutheal.harness.network.protocols.commands import WireProtocol
from cutheal.harness.sweep.planning.candidates import Occasion
from cutheal.harness.sweep.recording.fault_selector import FaultSelector
from cutheal.harness.sweep.recording.runs import Run
from cutheal.harness.sweep.workers.messages import Repeat, RunTest
from cutheal.harness.sweep.workers.worker_process import Worker
from cutheal.outcomes.errors import CuthealError

RECOVERY_REAL_S = 3.0
"""How long a client may take to recover, for example because its pool backs off before it reconnects."""

RECOVERY_POLL_REAL_S = 1.0

REPEATED_FAULTS_MAX = 16
"""How many faults in a row are used to drain a pool. SQLAlchemy's has 15 connections by default."""

REPEATED_FAULTS_REAL_S = 2.0

CONTROLS_KEPT = 2
"""Two controls show what varies by itself. Older ones may have begun with other data."""


class NotRepeatable(CuthealError):
    """A test fails without a fault, even in a new process."""


@dataclass
class RunHistory:
    """What the sweep has learned about repeating tests on one worker.

    Attributes:
        single_use: The tests that pass only once in each process.
        needs_new_fixtures: The tests that fail if the fixtures of their class and module are kept.
        controls: The last control runs that passed, which are all of `occasion`.
        is_clean: Whether no fault can have left anything behind since the last of them.

    """

    fault_runs: int = 0
    control_runs: int = 0
    single_use: set[str] = field(default_factory=set)
    not_repeatable: set[str] = field(default_factory=set)
    needs_new_fixtures: set[str] = field(default_factory=set)
    occasion: Occasion | None = None
    controls: list[Run] = field(default_factory=list)
    is_clean: bool = False
    has_only_one_file: bool = False

    def count(self, run: Run) -> Run:
        """Count a run, and return it."""
        self.fault_runs += run.fault is not None
        self.control_runs += run.fault is None
        return run


class RepeatedTest:
    """A test on a worker. With `needs_new_process`, each run is the first one in its process."""

    def __init__(
        self,
        worker: Worker,
        history: RunHistory,
        occasion: Occasion,
        command: RunTest,
        *,
        needs_new_process: bool,
    ) -> None:
        self._worker = worker
        self._history = history
        self._occasion = occasion
        self._command = command
        self._test = occasion.test
        self._needs_new_process = needs_new_process
        self._has_passed = False
        if history.occasion != occasion or needs_new_process:
            history.occasion, history.controls, history.is_clean = occasion, [], False

    @property
    def is_single_use(self) -> bool:
        """Whether each run gets a new process, so that no fault can affect a later run."""
        return self._needs_new_process or self._test in self._history.single_use

    @property
    def controls(self) -> list[Run]:
        """The last runs without a fault."""
        return self._history.controls

    def control(self, *, may_be_old: bool = False) -> Run:
        """Return a run without a fault, which is new unless the last run was one.

        With `may_be_old`, an earlier one will do if the test has thrown away what the faults did since.

        Raises:
            NotRepeatable: The test does not pass, even in a new process.

        """
        history = self._history
        is_usable = history.is_clean or (
            may_be_old and self._occasion.is_isolated and self._worker.is_running
        )
        if not (history.controls and is_usable) or self.is_single_use:
            self.add_control()
        self._has_passed = True
        return history.controls[-1]

    def add_control(self) -> None:
        """Run the test without a fault.

        Raises:
            NotRepeatable: It does not pass, even in a new process.

        """
        history = self._history
        if self._test in history.not_repeatable:
            raise NotRepeatable
        run = self._run_without_fault()
        if not run.has_passed and not self.is_single_use:
            run = self._control_in_new_process()
        if not run.has_passed:
            history.not_repeatable.add(self._test)
            self._worker.stop()
            raise NotRepeatable
        self._keep_control(run)

    def _run_without_fault(self) -> Run:
        """If the test fails with the fixtures that were kept, it gets new ones from now on."""
        run, needs_new_fixtures = self._run(None), self._history.needs_new_fixtures
        if run.has_passed or not self._command.keeps_fixtures or self._test in needs_new_fixtures:
            return run
        needs_new_fixtures.add(self._test)
        return self._run(None)

    def _control_in_new_process(self) -> Run:
        """Tell a process that an earlier fault has broken from a test that cannot run twice."""
        self._worker.stop()
        first_run = self._run(None)
        if not first_run.has_passed:
            return first_run
        second_run = self._run(None)
        if second_run.has_passed:
            return second_run
        self._history.single_use.add(self._test)
        return first_run

    def run(self, selector: FaultSelector | None, repeat: Repeat | None = None) -> Run:
        """Run the test with a fault or a second attempt. After a failed run, a control comes first."""
        if not (self._has_passed or self.is_single_use):
            self.add_control()
        return self._run(selector, repeat)

    def run_again(self) -> Run:
        """Run the test without a fault in the state that the last run has left. A pass is a control."""
        run = self._run_without_fault()
        if run.has_passed:
            self._keep_control(run)
        return run

    def recovers(self, cut_off_from: WireProtocol | None) -> bool:
        """Return False if the client stays broken after the last fault, but works in a new process.

        `is_broken` describes the argument.
        """
        if self.is_single_use or not self._worker.is_running:
            return True
        return not (keeps_failing(self.run_again, cut_off_from) and self._passes_in_new_process())

    def repeat_fault(self, selector: FaultSelector) -> tuple[list[Run], bool]:
        """Inject a fault into run after run. Return these runs, and whether the client recovers."""
        runs, last_run = repeat_fault(partial(self._run, selector), monotonic() + REPEATED_FAULTS_REAL_S)
        if not runs or runs[0].faulted is None:
            return [], True
        protocol = runs[0].faulted.record.protocol
        if (
            last_run.outcome == "hung" and last_run.faulted is None
        ):  # The process is gone, so it cannot recover.
            return runs, not (is_broken(last_run, protocol) and self._passes_in_new_process())
        return runs, self.recovers(protocol)

    def _passes_in_new_process(self) -> bool:
        self._worker.stop()
        return self.run_again().has_passed

    def _keep_control(self, run: Run) -> None:
        history = self._history
        history.controls, history.is_clean = [*history.controls, run][-CONTROLS_KEPT:], True

    def _run(self, selector: FaultSelector | None, repeat: Repeat | None = None) -> Run:
        history, worker = self._history, self._worker
        if self.is_single_use:
            worker.start([worker.tests[self._test].path])
        elif history.has_only_one_file:
            worker.start()
        history.has_only_one_file = self.is_single_use
        keeps_fixtures = self._command.keeps_fixtures and self._test not in history.needs_new_fixtures
        run = worker.run(replace(self._command, keeps_fixtures=keeps_fixtures, repeat=repeat), selector)
        history.count(run)
        history.is_clean = False
        self._has_passed = run.has_passed and (selector is None or not run.failures)
        return run


def repeat_fault(run_with_fault: Callable[[], Run], deadline: float) -> tuple[list[Run], Run]:
    """Repeat a run while its fault fires. Return the runs in which it did, and the last run."""
    runs = []
    while (run := run_with_fault()).faulted is not None:
        runs.append(run)
        if (
            len(runs) == REPEATED_FAULTS_MAX
            or run.outcome not in ("passed", "failed")
            or monotonic() > deadline
        ):
            break
    return runs, run


def keeps_failing(run_again: Callable[[], Run], cut_off_from: WireProtocol | None) -> bool:
    """Repeat a test without a fault, and return whether its client is still broken after a few seconds."""
    try:
        last_run = waiting.wait_for(
            "the client to recover",
            run_again,
            lambda run: run.outcome == "hung" or not is_broken(run, cut_off_from),
            RECOVERY_REAL_S,
            RECOVERY_POLL_REAL_S,
            describe=lambda run: run.outcome,
        )
    except waiting.WaitTimeout:
        return True
    return is_broken(last_run, cut_off_from)


def is_broken(run: Run, cut_off_from: WireProtocol | None) -> bool:
    """Return whether a run hangs or fails in the project. A failed assertion may only mean leftover data.

    So may an error of the project. With `cut_off_from`, the project must also get no reply in that protocol.
    """
    if not (run.outcome == "hung" or run.has_failed_in_project):
        return False
    if cut_off_from is None:
        return True
    replies = (request.record for request in run.requests if request.site and request.record.reply)
    has_reply = any(record.protocol is cut_off_from for record in replies)
    return not (has_reply or (run.requests_outside_body and not run.has_body))
