"""Runs one test with one given fault, for `--cutheal-fault` and the `sweep_fault` mark."""

from collections.abc import Collection
from dataclasses import dataclass, field, replace

from cutheal.harness.sweep import checks
from cutheal.harness.sweep.call_sites import Project
from cutheal.harness.sweep.checks import Suspect
from cutheal.harness.sweep.fault_selector import FaultSelector
from cutheal.harness.sweep.repetition import keeps_failing
from cutheal.harness.sweep.results import FaultKind
from cutheal.harness.sweep.runs import Run
from cutheal.harness.sweep.worker_process import Worker


@dataclass(frozen=True)
class PinnedFault:
    """A fault, and what to check besides the test's own assertions.

    Attributes:
        ignored_writes: Writes that do not count toward a partial write.
        checks_recovery: Whether the test must also pass when it runs again after the fault.

    """

    selector: FaultSelector
    ignored_writes: Collection[str] = ()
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


def run_pinned(worker: Worker, project: Project, test: str, pinned: PinnedFault) -> PinnedOutcome:
    """Run a test with its fault, and check the run as a sweep would."""
    selector = pinned.selector
    if selector.kind is FaultKind.DEAD_CONNECTION:  # A first run fills the pool.
        matches = selector.matches_in(worker.run(test))
        selector = replace(selector, server=matches[0].record.connection.server if matches else None)
    run = worker.run(test, selector, is_reported=True)
    if run.faulted is None and run.has_passed and selector.site_key and not run.closed_connections:
        # The sweep saw this call site in a process that had run the test before.
        run = worker.run(test, selector, is_reported=True)
    outcome = PinnedOutcome(run)
    if run.faulted is None:
        return outcome
    if pinned.checks_recovery and worker.is_running:
        second_run = worker.run(test)
        if misdelivered := checks.misdelivered_reply(run, second_run, [run]):
            outcome.suspects.append(misdelivered)
        elif second_run.outcome == "hung" or (
            second_run.has_failed and keeps_failing(lambda: worker.run(test), project)
        ):
            outcome.suspects.append(checks.no_recovery(run))
    if _needs_control(run):
        outcome.suspects += _compare_with_control(worker, run, pinned)
    return outcome


def _needs_control(run: Run) -> bool:
    assert run.faulted is not None
    endpoint = run.faulted.endpoint
    has_failed_endpoint = endpoint is not None and (endpoint.status or 0) >= 400
    return has_failed_endpoint or any(request.site for request in run.after_fault)


def _compare_with_control(worker: Worker, run: Run, pinned: PinnedFault) -> list[Suspect]:
    """The control run may fail, because the test may expect the error. Only its requests are compared."""
    assert run.faulted is not None
    control = worker.run(run.test)
    if not pinned.selector.matches_in(control):  # The fault has broken this process.
        worker.stop()
        control = worker.run(run.test)
    suspects = [checks.duplicate_write(run, control), checks.wrong_status(run, control)]
    site_key, after_commit = pinned.selector.site_key, run.faulted.after_commit
    if site_key is None or (after_commit and after_commit.key == site_key):
        suspects.append(checks.partial_write(run, control, pinned.ignored_writes))
    return [suspect for suspect in suspects if suspect is not None]
