"""The part of a sweep that follows the reference run: the faults at each call site and each client."""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TypeVar

from rich.console import Console

from cutheal.clock import monotonic
from cutheal.harness.sweep.call_sites import Project
from cutheal.harness.sweep.experiments import SiteExperiments, SiteOutcome
from cutheal.harness.sweep.findings import CausedFinding, FindingWriter
from cutheal.harness.sweep.plan import Plan, PlannedSite
from cutheal.harness.sweep.progress import show_progress
from cutheal.harness.sweep.repetition import NotRepeatable, RepeatedTest, RunHistory
from cutheal.harness.sweep.results import (
    Advice,
    AdviceKind,
    Finding,
    SiteResult,
    SiteStatus,
)
from cutheal.harness.sweep.settings import SweepSettings
from cutheal.harness.sweep.worker_pool import WorkerPool
from cutheal.harness.sweep.worker_process import Worker

Task = TypeVar("Task")

ADVICE_SITES_MAX = 3
"""At how many call sites a question about a client is tried before it is left open."""

ENDLESS_WAITS_MAX = 3
"""After this many endless waits, a deep sweep tries no more half-open connections on a client."""


class FaultPhase:
    """Tries the call sites until the time budget runs out, and collects the results."""

    def __init__(
        self,
        settings: SweepSettings,
        project: Project,
        pool: WorkerPool,
        plan: Plan,
        sites: list[PlannedSite],
    ) -> None:
        self.sites = {
            planned: SiteResult(
                planned.site, SiteStatus.OUT_OF_TIME, planned.candidates[0].test, planned.requests
            )
            for planned in sites
        }
        self.findings: list[CausedFinding] = []
        self.unconfirmed: dict[str, Finding] = {}
        self.advice: list[Advice] = []
        self.histories = {worker: RunHistory() for worker in pool.workers}
        self._settings = settings
        self._project = project
        self._pool = pool
        self._plan = plan
        self._writer = FindingWriter(project, settings.reproduce)
        self._endless_waits: Counter[tuple[str, str]] = Counter()
        self._deadline = monotonic() + settings.budget_real_s

    def run(self, console: Console) -> None:
        """Try the call sites, then the clients, and last the sites that need a new process for each run."""
        self._share(console, "call sites", list(self.sites), self._try_site)
        clients = list(dict.fromkeys(planned.client for planned in self._sites_with(SiteStatus.TRIED)))
        self._share(console, "timeouts and pools", clients, self._try_client)
        unreached = self._sites_with(SiteStatus.NOT_REACHED)
        self._share(console, "call sites that run once per process", unreached, self._try_first_use)

    def _share(
        self, console: Console, description: str, tasks: list[Task], perform: Callable[[Worker, Task], None]
    ) -> None:
        with show_progress(console, description, len(tasks)) as advance:

            def perform_and_count(worker: Worker, task: Task) -> None:
                perform(worker, task)
                advance()

            self._pool.share(tasks, perform_and_count)

    def _sites_with(self, status: SiteStatus) -> list[PlannedSite]:
        return [planned for planned, result in self.sites.items() if result.status is status]

    def _has_time(self) -> bool:
        return monotonic() < self._deadline

    def _try_site(self, worker: Worker, planned: PlannedSite) -> None:
        for candidate in planned.candidates:
            if not self._has_time() or self._try_with(worker, planned, candidate.test):
                return

    def _try_first_use(self, worker: Worker, planned: PlannedSite) -> None:
        if self._has_time():
            self._try_with(worker, planned, self.sites[planned].test, needs_new_process=True)

    def _try_with(
        self, worker: Worker, planned: PlannedSite, test: str, *, needs_new_process: bool = False
    ) -> bool:
        """Try a call site with one test, and return whether a fault fired."""
        status = SiteStatus.NOT_REACHED
        with self._experiments(worker, planned, test, needs_new_process=needs_new_process) as experiments:
            outcome = experiments.outcome
            try:
                experiments.try_resets()
                if outcome.faults and self._wants_silence(planned):
                    with suppress(NotRepeatable):
                        experiments.try_silence()
            except NotRepeatable:
                status = SiteStatus.NOT_REPEATABLE
        if outcome.faults and status is not SiteStatus.NOT_REPEATABLE:
            status = SiteStatus.TRIED
        self._endless_waits[planned.client] += outcome.waits_forever
        self._add_findings(planned, outcome)
        if status is not SiteStatus.NOT_REPEATABLE or self.sites[planned].status is SiteStatus.OUT_OF_TIME:
            self.sites[planned] = SiteResult(
                planned.site, status, test, planned.requests, tuple(outcome.faults)
            )
        return status is SiteStatus.TRIED

    def _wants_silence(self, planned: PlannedSite) -> bool:
        has_timeouts = self._endless_waits[planned.client] < ENDLESS_WAITS_MAX
        return self._settings.is_deep and has_timeouts and not planned.is_after_commit

    def _add_findings(self, planned: PlannedSite, outcome: SiteOutcome) -> None:
        confirmed = self._writer.findings(outcome.confirmed, planned.site.key)
        doubtful = [caused.finding for caused in self._writer.findings(outcome.unconfirmed, planned.site.key)]
        self.findings += confirmed
        self.unconfirmed |= {finding.key: finding for finding in doubtful}
        for caused in confirmed:
            self.unconfirmed.pop(caused.finding.key, None)

    def _try_client(self, worker: Worker, client: tuple[str, str]) -> None:
        """Timeouts and pools are properties of a client, so one call site answers for all.

        These few runs ignore the time budget, because missing advice would read as a clean result.
        """
        tried = [planned for planned in self._sites_with(SiteStatus.TRIED) if planned.client == client]
        tried.sort(key=lambda planned: planned.candidates[0])
        questions = {AdviceKind.NO_TIMEOUT: SiteExperiments.try_timeout}
        if client[1] != "django":  # Django checks its connections between requests, but not under test.
            questions[AdviceKind.DEAD_CONNECTIONS] = SiteExperiments.try_dead_connections
        for kind, try_question in questions.items():
            untried = tried
            for _ in range(ADVICE_SITES_MAX):
                if not untried:
                    break
                planned, *untried = untried
                with (
                    suppress(NotRepeatable),
                    self._experiments(worker, planned, self.sites[planned].test) as trial,
                ):
                    if try_question(trial):  # The client of another server may have other settings.
                        untried = [other for other in untried if other.site.server != planned.site.server]
                    if run := trial.outcome.advice.get(kind):
                        self.advice.append(self._writer.advice(kind, run, planned.site.key, client[1]))
                        break

    @contextmanager
    def _experiments(
        self, worker: Worker, planned: PlannedSite, test: str, *, needs_new_process: bool = False
    ) -> Iterator[SiteExperiments]:
        usual, history = self._plan.timings[test], self.histories[worker]
        repeated = RepeatedTest(worker, self._project, history, usual, needs_new_process=needs_new_process)
        with self._pool.exclusively(self._pool.workers[0].tests[test]):
            yield SiteExperiments(planned, repeated, self._plan.housekeeping, is_deep=self._settings.is_deep)
