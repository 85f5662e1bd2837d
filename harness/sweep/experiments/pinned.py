"""Runs one test with one given fault, for `--cutheal-fault` and the `sweep_fault` mark."""

import math
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial

from msgspec import structs

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.sweep.checks import recovery
from cutheal.harness.sweep.checks.comparisons import check_run, needs_second_control
from cutheal.harness.sweep.checks.suspects import Suspect
from cutheal.harness.sweep.effects.exemptions import Exemptions
from cutheal.harness.sweep.experiments.repetition import keeps_failing, repeat_fault
from cutheal.harness.sweep.recording.fault_selector import FaultSelector
from cutheal.harness.sweep.recording.runs import Run
from cutheal.harness.sweep.workers.messages import BODY, Circumstance, RunTest, Watch
from cutheal.harness.sweep.workers.worker_process import Worker


@dataclass(frozen=True)
class PinnedFault:
    """A fault, and what to check besides the test's own assertions.

    Attributes:
        exemptions: Writes that do not count toward a lost or partial write.
        checks_recovery: Whether the test must also pass when it runs again after the fault.

    """

    selector: FaultSelector
    exemptions: Exemptions = field(default_factory=Exemptions)
    checks_recovery: bool = False


@dataclass
class PinnedOutcome:
    """The run with the fault, and the bugs that it shows."""

    run: Run
    suspects: list[Suspect] = field(default_factory=list)

    @property
    def has_fired(self) -> bool:
        """Whether the fault was injected. A pool that replaces closed connections sends nothing on them."""
        return self.run.faulted is not None or self.run.closed_connections > 0


def run_pinned(worker: Worker, test: str, pinned: PinnedFault) -> PinnedOutcome:
    """Run a test with its fault, and check the run as a sweep would."""
    selector = pinned.selector
    if selector.kind is SweepFault.DEAD_CONNECTION:  # A first run fills the pool.
        matches = selector.matches_in(worker.run(RunTest(test)))
        selector = replace(selector, server=matches[0].record.connection.server if matches else None)
    run, command = _run_with_fault(worker, test, selector)
    outcome = PinnedOutcome(run)
    if run.faulted is None:
        return outcome
    run_again = partial(worker.run, structs.replace(command, is_reported=False))
    if pinned.checks_recovery and worker.is_running:
        with_fault = partial(run_again, selector)
        outcome.suspects += filter(None, [_check_recovery(run, with_fault, run_again)])
    if _needs_controls(run):
        outcome.suspects += _compare_with_controls(worker, run, run_again, pinned)
    return outcome


def _check_recovery(run: Run, with_fault: Callable[[], Run], run_again: Callable[[], Run]) -> Suspect | None:
    """One fault cannot drain a pool, so the quick ones are repeated."""
    faults = 1
    if run.fault in (SweepFault.LOSE_REQUEST, SweepFault.REFUSE_ONCE):
        repeats, last_run = repeat_fault(with_fault, math.inf)
        faults += len(repeats)
        if last_run.outcome == "hung" and last_run.faulted is None:
            return recovery.no_recovery(run, faults)
    second_run = run_again()
    if misdelivered := recovery.misdelivered_reply(run, second_run, [run]):
        return misdelivered
    is_broken = second_run.outcome == "hung" or (second_run.has_failed and keeps_failing(run_again, None))
    return recovery.no_recovery(run, faults) if is_broken else None


def _needs_controls(run: Run) -> bool:
    """If the first write of a call raises and the project then does nothing, no check can find anything."""
    faulted = run.faulted
    assert faulted is not None
    if faulted.operation.number != BODY or run.background or any(request.site for request in run.after_fault):
        return True
    call = run.call_of(faulted)
    has_written = any(
        request.site and request.may_change_data for request in run.requests if request is not faulted
    )
    return has_written or len(run.connects) > 1 or (call is not None and call.exception is None)


def _run_with_fault(worker: Worker, test: str, selector: FaultSelector) -> tuple[Run, RunTest]:
    command = RunTest(test, is_reported=True, watch=Watch())
    run = worker.run(command, selector)
    if (
        run.has_failed
        and Circumstance.HIDDEN_TRANSACTION in run.circumstances
        and worker.run(RunTest(test)).has_failed
    ):
        command = structs.replace(
            command, defers_commit_hooks=True
        )  # The test may rely on its hooks not running.
        run = worker.run(command, selector)
    if run.faulted is None and run.has_passed and selector.site_key and not run.closed_connections:
        # The sweep saw this call site in a process that had run the test before.
        run = worker.run(command, selector)
    if run.faulted is None and any(request.is_in_process and request.has_socket for request in run.requests):
        # The fault may name a savepoint of the test's transaction, which only the socket shows.
        on_sockets = structs.replace(command, uses_sockets=True)
        if (second_run := worker.run(on_sockets, selector)).faulted is not None:
            return second_run, on_sockets
    return run, command


def _compare_with_controls(
    worker: Worker, run: Run, run_again: Callable[[], Run], pinned: PinnedFault
) -> list[Suspect]:
    """A control run may fail, because the test may expect the error. Only its operations are compared."""
    control = run_again()
    if not pinned.selector.matches_in(control):  # The fault has broken this process.
        worker.stop()
        control = run_again()
    suspects = check_run(run, [control], pinned.exemptions)
    if suspects or needs_second_control(run, [control], pinned.exemptions):
        return check_run(run, [control, run_again()], pinned.exemptions)
    return suspects
