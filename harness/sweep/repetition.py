"""Runs one test again and again, and makes sure that no run fails because of an earlier fault."""

from collections.abc import Callable
from dataclasses import dataclass, field

from cutheal.errors import CuthealError
from cutheal.harness.processes import waiting
from cutheal.harness.sweep.call_sites import Owner, Project
from cutheal.harness.sweep.fault_selector import FaultSelector
from cutheal.harness.sweep.runs import Run
from cutheal.harness.sweep.worker_process import Worker

RECOVERY_REAL_S = 3.0
"""How long a client may take to recover, for example because its pool backs off before it reconnects."""

RECOVERY_POLL_REAL_S = 1.0


class NotRepeatable(CuthealError):
    """A test fails without a fault, even in a new process."""


@dataclass
class RunHistory:
    """What the sweep has learned about repeating tests on one worker.

    Attributes:
        single_use: The tests that pass only once in each process.
        last_control: The worker's last run, if it was a control run that passed.

    """

    fault_runs: int = 0
    control_runs: int = 0
    single_use: set[str] = field(default_factory=set)
    not_repeatable: set[str] = field(default_factory=set)
    last_control: Run | None = None
    has_only_one_file: bool = False


class RepeatedTest:
    """A test on a worker. With `needs_new_process`, each run is the first one in its process."""

    def __init__(
        self, worker: Worker, project: Project, history: RunHistory, usual: Run, *, needs_new_process: bool
    ) -> None:
        self._worker = worker
        self._project = project
        self._history = history
        self._usual = usual
        self._test = usual.test
        self._needs_new_process = needs_new_process
        self._is_clean = False

    @property
    def is_single_use(self) -> bool:
        """Whether each run gets a new process, so that no fault can affect a later run."""
        return self._needs_new_process or self._test in self._history.single_use

    def control(self) -> Run:
        """Run the test without a fault, and return the run.

        Raises:
            NotRepeatable: It does not pass, even in a new process.

        """
        history = self._history
        if self._test in history.not_repeatable:
            raise NotRepeatable
        last = history.last_control
        if last is not None and last.test == self._test and not self.is_single_use:
            self._is_clean = True
            return last
        run = self._run(None)
        if not run.has_passed and not self.is_single_use:
            run = self._control_in_new_process()
        if not run.has_passed:
            history.not_repeatable.add(self._test)
            self._worker.stop()
            raise NotRepeatable
        return run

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

    def with_fault(self, selector: FaultSelector) -> Run:
        """Run the test with a fault. If the last run did not pass, a control run comes first."""
        if not self._is_clean and not self.is_single_use:
            self.control()
        return self._run(selector)

    def run_again(self) -> Run:
        """Run the test without a fault in the state that the last run has left."""
        return self._run(None)

    def recovers(self) -> bool:
        """Return False if the project's code keeps failing after the last fault, but not in a new process."""
        if self.is_single_use or not self._worker.is_running:
            return True
        if not keeps_failing(self.run_again, self._project):
            return True
        self._worker.stop()
        return not self._run(None).has_passed

    def _run(self, selector: FaultSelector | None) -> Run:
        history, worker = self._history, self._worker
        if self.is_single_use:
            worker.start([worker.tests[self._test].path])
        elif history.has_only_one_file:
            worker.start()
        history.has_only_one_file = self.is_single_use
        run = worker.run(self._test, selector, usual=self._usual)
        history.fault_runs += selector is not None
        history.control_runs += selector is None
        self._is_clean = run.has_passed and not run.failures
        is_reusable = selector is None and run.has_passed and not self.is_single_use
        history.last_control = run if is_reusable else None
        self._is_clean |= is_reusable
        return run


def keeps_failing(run_again: Callable[[], Run], project: Project) -> bool:
    """Repeat a test without a fault, and return whether its client is still broken after a few seconds."""
    try:
        last_run = waiting.wait_for(
            "the client to recover",
            run_again,
            lambda run: run.outcome == "hung" or not _fails_in_project(run, project),
            RECOVERY_REAL_S,
            RECOVERY_POLL_REAL_S,
            describe=lambda run: run.outcome,
        )
    except waiting.WaitTimeout:
        return True
    return last_run.outcome == "hung"


def _fails_in_project(run: Run, project: Project) -> bool:
    """A failed assertion of the test does not count, because it may only mean leftover data."""
    if run.outcome != "failed" or not run.failures:
        return False
    owners = [project.locate(path, line, "").owner for path, line in run.failures[0].traceback]
    return Owner.PROJECT in owners and owners[0] is not Owner.TESTS
