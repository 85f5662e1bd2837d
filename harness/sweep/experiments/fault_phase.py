"""The part of a sweep that follows the reference run: the faults at each call site and each client."""

import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import TypeVar

from rich.console import Console

from cutheal.clock import monotonic
from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.sweep.checks.blind_spots import blind_spots
from cutheal.harness.sweep.checks.suspects import Suspect
from cutheal.harness.sweep.errors import OutOfTime
from cutheal.harness.sweep.experiments.client_experiments import ClientExperiments
from cutheal.harness.sweep.experiments.repetition import (
    ForkedOperation,
    NotRepeatable,
    RepeatedTest,
    RunHistory,
)
from cutheal.harness.sweep.experiments.screening import Screened, screen
from cutheal.harness.sweep.experiments.site_experiments import SiteExperiments
from cutheal.harness.sweep.findings.descriptions import FindingList, FindingWriter
from cutheal.harness.sweep.planning.plan import Candidate, Occasion, Plan, PlannedSite
from cutheal.harness.sweep.recording.call_sites import Project
from cutheal.harness.sweep.recording.runs import Run
from cutheal.harness.sweep.results import Advice, BlindSpot, OperationResult, SiteResult, SiteStatus
from cutheal.harness.sweep.settings import SweepSettings
from cutheal.harness.sweep.workers.progress import show_progress
from cutheal.harness.sweep.workers.worker_pool import WorkerPool
from cutheal.harness.sweep.workers.worker_process import ForkFailed, RunOptions, Worker

Task = TypeVar("Task")

ADVICE_SITES_MAX = 3
"""At how many call sites a question about a client is tried before it is left open."""

ENDLESS_WAITS_MAX = 3
"""After this many endless waits, a deep sweep tries no more half-open connections on a client."""

FORKED_SITES_MAX = 100
"""How many call sites are tried while one test is paused, before other operations get their turn."""

SITES_SHARE = 0.8
"""After this part of the time budget, the clients get their turn, and then the remaining call sites."""

GRACE_REAL_S = 5.0
"""A call site that has been begun within the time budget may exceed it by this much."""

FAILED_PAUSES_MAX = 3
"""A worker that has never forked at a kind of point is not asked again after this many attempts."""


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
                planned.site, SiteStatus.OUT_OF_TIME, planned.candidates[0].occasion.test, planned.requests
            )
            for planned in sites
        }
        self.advice: list[Advice] = []
        self.histories = {worker: RunHistory() for worker in pool.workers}
        self._writer = FindingWriter(project, settings.reproduce)
        self.findings = FindingList(self._writer)
        self._settings = settings
        self._pool = pool
        self._plan = plan
        self._chosen = {planned: planned.candidates[0] for planned in sites}
        self._blind_spots: dict[str, set[BlindSpot]] = defaultdict(set)
        self._unclaimed: dict[Occasion, dict[PlannedSite, None]] = defaultdict(dict)
        for planned in sites:
            self._unclaimed[planned.candidates[0].occasion][planned] = None
        self._claim_lock = threading.Lock()
        self._fork_balance: Counter[bool] = Counter()
        self._unforkable: set[Occasion] = set()
        self._endless_waits: Counter[tuple[str, str]] = Counter()
        self._outage_paths: set[Hashable] = set()
        self._tried_clients: set[tuple[str, str]] = set()
        self._deadline = monotonic()

    def run(self, console: Console) -> None:
        """Try the call sites, then the clients, and last the sites that need a new process for each run."""
        started_at, budget_real_s = monotonic(), self._settings.budget_real_s
        for worker in self._pool.workers:
            worker.out_of_time_at = started_at + budget_real_s + GRACE_REAL_S
        for share in (SITES_SHARE, 1):
            self._deadline = started_at + share * budget_real_s
            self._share(console, "call sites", self._sites_with(SiteStatus.OUT_OF_TIME), self._take_turn)
            self._deadline = started_at + budget_real_s
            self._share(console, "timeouts and pools", self._untried_clients(), self._try_client)
        unreached = self._sites_with(SiteStatus.NOT_REACHED)
        self._share(console, "call sites that run once per process", unreached, self._try_first_use)

    def untried_clients(self) -> tuple[str, ...]:
        """Name the clients for which there was no time."""
        return tuple(f"{library} ({protocol})" for protocol, library in self._untried_clients())

    def _untried_clients(self) -> list[tuple[str, str]]:
        clients = (planned.client for planned in self._sites_with(SiteStatus.TRIED) if planned.has_socket)
        return [client for client in dict.fromkeys(clients) if client not in self._tried_clients]

    def operations(self) -> tuple[OperationResult, ...]:
        """Return how well each operation has been checked."""
        untried: Counter[str] = Counter()
        for planned, result in self.sites.items():
            untried[self._chosen[planned].occasion.name] += result.status is not SiteStatus.TRIED
        return tuple(
            OperationResult(name, untried[name], tuple(sorted(self._blind_spots[name])))
            for name in sorted(untried)
        )

    def _share(
        self, console: Console, description: str, tasks: list[Task], perform: Callable[[Worker, Task], None]
    ) -> None:
        with show_progress(console, description, len(tasks), self._pool.activities) as advance:

            def perform_and_count(worker: Worker, task: Task) -> None:
                with suppress(OutOfTime):
                    perform(worker, task)
                advance()

            self._pool.share(tasks, perform_and_count)

    def _sites_with(self, status: SiteStatus) -> list[PlannedSite]:
        return [planned for planned, result in self.sites.items() if result.status is status]

    def _has_time(self) -> bool:
        return monotonic() < self._deadline

    def _take_turn(self, worker: Worker, planned: PlannedSite) -> None:
        """Try a call site. If forks can repeat its operation, that operation's other sites come along."""
        occasion = planned.candidates[0].occasion
        with self._claim_lock:
            unclaimed = self._unclaimed[occasion]
            if planned not in unclaimed or not self._has_time():
                return
            can_fork = bool(self._fork_points(occasion))
            claimed = list(dict.fromkeys([planned, *unclaimed]))[: FORKED_SITES_MAX if can_fork else 1]
            for site in claimed:
                del unclaimed[site]
        screened = self._screen(worker, occasion, claimed) if can_fork else {}
        if can_fork and not screened:
            with self._claim_lock:
                self._unforkable.add(occasion)
                unclaimed |= dict.fromkeys(claimed[1:])
            claimed = [planned]
        for site in claimed:
            result = screened.get(site)
            if result and not result.needs_assertions and all(map(self.findings.is_known, result.suspects)):
                self._note_status(site, site.candidates[0], SiteStatus.TRIED, result.faults)
            else:
                self._try_site(worker, site, result.suspects if result else ())
        with self._claim_lock:
            unclaimed |= {site: None for site in claimed if self.sites[site].status is SiteStatus.OUT_OF_TIME}

    def _fork_points(self, occasion: Occasion) -> list[int]:
        if self._settings.is_deep or occasion in self._unforkable:  # Recovery shows only in a whole process.
            return []
        return [
            number for number in occasion.fork_at if self._fork_balance[bool(number)] > -FAILED_PAUSES_MAX
        ]

    def _screen(
        self, worker: Worker, occasion: Occasion, sites: Sequence[PlannedSite]
    ) -> dict[PlannedSite, Screened]:
        history, options = self.histories[worker], self._options(occasion, keeps_fixtures=True)
        history.is_clean = False
        for number in self._fork_points(occasion):
            screened = {}
            with (
                suppress(ForkFailed),
                self._pool.exclusively(self._pool.workers[0].tests[occasion.test]),
                worker.paused_before(occasion.test, number, options) as run_in_fork,
            ):
                forks = ForkedOperation(run_in_fork, history)
                screened = screen(forks, occasion, sites, self._plan.housekeeping, self._has_time)
                self._note_blind_spots(occasion, forks.controls if screened else [])
            self._fork_balance[bool(number)] += 1 if screened else -1
            if screened:
                return screened
        return {}

    def _try_site(self, worker: Worker, planned: PlannedSite, suspects: Sequence[Suspect]) -> None:
        for candidate in planned.candidates:
            if not self._has_time() or self._try_with(worker, planned, candidate, suspects):
                return

    def _try_first_use(self, worker: Worker, planned: PlannedSite) -> None:
        if self._has_time():
            self._try_with(worker, planned, planned.candidates[0], needs_new_process=True)

    def _try_with(
        self,
        worker: Worker,
        planned: PlannedSite,
        candidate: Candidate,
        suspects: Sequence[Suspect] = (),
        *,
        needs_new_process: bool = False,
    ) -> bool:
        """Try a call site with one test, and return whether a fault fired. `suspects` are from forks."""
        status = SiteStatus.NOT_REACHED
        with self._experiments(
            worker, planned, candidate, needs_new_process=needs_new_process
        ) as experiments:
            outcome = experiments.outcome
            try:
                experiments.try_resets(suspects)
                if outcome.faults:
                    with suppress(NotRepeatable):
                        self._try_further_faults(planned, experiments, suspects)
            except NotRepeatable:
                status = SiteStatus.NOT_REPEATABLE
            if outcome.faults and status is not SiteStatus.NOT_REPEATABLE:
                status = SiteStatus.TRIED
                self._note_blind_spots(candidate.occasion, experiments.controls)
        self._endless_waits[planned.client] += outcome.waits_forever
        if status is not SiteStatus.NOT_REPEATABLE or self.sites[planned].status is SiteStatus.OUT_OF_TIME:
            self._note_status(planned, candidate, status, outcome.faults)
        return status is SiteStatus.TRIED

    def _try_further_faults(
        self, planned: PlannedSite, experiments: SiteExperiments, suspects: Sequence[Suspect]
    ) -> None:
        experiments.try_error_responses(suspects)
        for path, fault_key in experiments.outages().items():
            if (planned.client, path) not in self._outage_paths:
                experiments.try_outage(fault_key)
                self._outage_paths.add((planned.client, path))
        if self._wants_silence(planned):
            experiments.try_silence()

    def _note_status(
        self, planned: PlannedSite, candidate: Candidate, status: SiteStatus, faults: Sequence[SweepFault]
    ) -> None:
        self._chosen[planned] = candidate
        self.sites[planned] = SiteResult(
            candidate.site, status, candidate.occasion.test, planned.requests, tuple(faults)
        )

    def _note_blind_spots(self, occasion: Occasion, controls: Sequence[Run]) -> None:
        if controls:
            self._blind_spots[occasion.name] |= blind_spots(controls[-1], occasion.number)

    def _wants_silence(self, planned: PlannedSite) -> bool:
        has_timeouts = self._endless_waits[planned.client] < ENDLESS_WAITS_MAX
        return self._settings.is_deep and has_timeouts and planned.has_socket

    def _try_client(self, worker: Worker, client: tuple[str, str]) -> None:
        """Timeouts and pools are properties of a client, so one call site answers for all."""
        if not self._has_time():
            return
        tried = [
            planned
            for planned in self._sites_with(SiteStatus.TRIED)
            if planned.client == client and planned.has_socket
        ]
        tried.sort(key=lambda planned: planned.candidates[0])
        questions = [ClientExperiments.try_timeout]
        # Django checks its connections between requests, but not under test.
        if client[1] != "django" and not tried[0].is_in_process:
            questions += [ClientExperiments.try_dead_connections, ClientExperiments.try_leaks]
        for try_question in questions:
            untried = tried
            for _ in range(ADVICE_SITES_MAX):
                if not untried:
                    break
                planned, *untried = untried
                candidate = self._chosen[planned]
                with suppress(NotRepeatable), self._experiments(worker, planned, candidate) as trial:
                    if try_question(trial):  # The client of another server may have other settings.
                        untried = [other for other in untried if other.site.server != planned.site.server]
                    for kind, run in trial.outcome.advice.items():
                        self.advice.append(self._writer.advice(kind, run, candidate.fault_key, client[1]))
                        untried = []
        self._tried_clients.add(client)

    def _options(self, occasion: Occasion, *, keeps_fixtures: bool) -> RunOptions:
        usual = self._plan.timings[occasion.test]
        return RunOptions(
            usual=usual,
            watch=occasion.watch,
            keeps_fixtures=keeps_fixtures,
            defers_commit_hooks=usual.defers_commit_hooks,
        )

    @contextmanager
    def _experiments(
        self, worker: Worker, planned: PlannedSite, candidate: Candidate, *, needs_new_process: bool = False
    ) -> Iterator[ClientExperiments]:
        occasion, is_deep = candidate.occasion, self._settings.is_deep
        # A fault on a socket may break a connection that belongs to the fixture of a module.
        options = self._options(occasion, keeps_fixtures=planned.is_in_process and not is_deep)
        test = RepeatedTest(
            worker,
            self.histories[worker],
            occasion,
            options,
            needs_new_process=needs_new_process,
        )
        experiments = ClientExperiments(
            candidate, test, self._plan.housekeeping, self.findings.is_known, is_deep=is_deep
        )
        try:
            with self._pool.exclusively(self._pool.workers[0].tests[occasion.test]):
                yield experiments
        finally:
            self.findings.add(experiments.outcome.confirmed, experiments.outcome.unconfirmed, candidate.site)
