"""The part of a sweep that follows the reference run: the faults at each call site and each client."""

import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial

from msgspec.structs import replace
from rich.console import Console

from cutheal.execution.clock import monotonic
from cutheal.harness.network.protocols.commands import SQL_PROTOCOLS
from cutheal.harness.sweep.checks.suspects import Suspect
from cutheal.harness.sweep.errors import OutOfTime
from cutheal.harness.sweep.experiments.client_experiments import ClientExperiments
from cutheal.harness.sweep.experiments.coverage import Coverage
from cutheal.harness.sweep.experiments.repetition import NotRepeatable, RepeatedTest, RunHistory
from cutheal.harness.sweep.experiments.screening import Screened, screen
from cutheal.harness.sweep.experiments.site_experiments import SiteExperiments
from cutheal.harness.sweep.findings.descriptions import FindingWriter
from cutheal.harness.sweep.findings.groups import FindingList
from cutheal.harness.sweep.planning.candidates import Occasion, Urgency
from cutheal.harness.sweep.planning.plan import Plan, PlannedSite, Trial, all_trials, first_trials
from cutheal.harness.sweep.recording.call_sites import Project
from cutheal.harness.sweep.results import Advice, SiteStatus
from cutheal.harness.sweep.settings import SweepSettings
from cutheal.harness.sweep.workers.progress import Advance, show_progress
from cutheal.harness.sweep.workers.worker_pool import WorkerPool
from cutheal.harness.sweep.workers.worker_process import ForkFailed, Worker

STAGES = (
    (Urgency.WRITE_OF_ROUTE, Urgency.OTHER_WRITE),
    (Urgency.FUTILE_WRITE,),
    (Urgency.DOUBTFUL_READ, Urgency.OTHER_READ),
)

ADVICE_SITES_MAX = 3
"""At how many call sites a question about a client is tried before it is left open."""

ENDLESS_WAITS_MAX = 3
"""After this many endless waits, a deep sweep tries no more half-open connections on a client."""

FORKED_SITES_MAX = 100
"""How many call sites are tried while one test is paused, before other operations get their turn."""

SITES_SHARE = 0.8
"""After this part of the time budget, the clients get their turn, and then the remaining call sites."""

OTHER_TESTS_SHARE = 0.25
"""The progress bar expects the other tests of the call sites to take this long, relative to the first."""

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
        self.coverage = Coverage(sites, list(plan.unseen_writes), settings.exemptions)
        self.advice: list[Advice] = []
        self.histories = {worker: RunHistory() for worker in pool.workers}
        self._writer = FindingWriter(project, settings.reproduce)
        self.findings = FindingList(self._writer)
        self._settings = settings
        self._pool = pool
        self._plan = plan
        self._sites = sites
        self._unclaimed: dict[Occasion, dict[Trial, None]] = {}
        self._claim_lock = threading.Lock()
        self._fork_balance: Counter[bool] = Counter()
        self._unforkable: set[Occasion] = set()
        self._endless_waits: Counter[tuple[str, str]] = Counter()
        self._outage_paths: set[Hashable] = set()
        self._tried_clients: set[tuple[str, str]] = set()
        self._deadline = monotonic()

    def run(self, console: Console) -> None:
        """Try the writes, the reads and the clients, and then the other tests that may show more."""
        started_at, budget_real_s = monotonic(), self._settings.budget_real_s
        ends_at = started_at + budget_real_s
        for worker in self._pool.workers:
            worker.out_of_time_at = ends_at + GRACE_REAL_S
        first, others = first_trials(self._sites), all_trials(self._sites)
        # Without stages, a paused test would take all of its trials along, also the reads.
        stages = [[trial for trial in first if trial.candidate.urgency in stage] for stage in STAGES]
        others_share = OTHER_TESTS_SHARE * len(first)
        total = len(first) + round(others_share)
        with show_progress(console, "faults", total, self._pool.activities, ends_at) as advance:
            for share in (SITES_SHARE, 1):
                self._deadline = started_at + share * budget_real_s
                for trials in stages:
                    self._try_all(trials, advance)
                self._deadline = ends_at
                self._share(self._untried_clients(), self._try_client)
            others = list(filter(self.coverage.is_needed, others))
            self._try_all(others, lambda steps: advance(steps * others_share / len(others)))
            self._share(self.coverage.trials_with(SiteStatus.NOT_REACHED), self._try_first_use)

    def untried_clients(self) -> tuple[str, ...]:
        """Name the clients for which there was no time."""
        return tuple(f"{library} ({protocol})" for protocol, library in self._untried_clients())

    def _untried_clients(self) -> list[tuple[str, str]]:
        tried = self.coverage.trials_with(SiteStatus.TRIED)
        clients = (planned.client for planned, _ in tried if planned.has_socket)
        return [client for client in dict.fromkeys(clients) if client not in self._tried_clients]

    def _share[Task](self, tasks: Sequence[Task], perform: Callable[[Worker, Task], object]) -> None:
        def perform_in_time(worker: Worker, task: Task) -> None:
            with suppress(OutOfTime):
                if self._has_time():
                    perform(worker, task)

        self._pool.share(tasks, perform_in_time)

    def _has_time(self) -> bool:
        return monotonic() < self._deadline

    def _try_all(self, trials: Sequence[Trial], advance: Advance) -> None:
        trials = list(filter(self.coverage.is_needed, trials))
        self._unclaimed = defaultdict(dict)
        for trial in trials:
            self._unclaimed[trial.candidate.occasion][trial] = None
        self._share(trials, partial(self._take_turn, advance=advance))

    def _take_turn(self, worker: Worker, first: Trial, advance: Advance) -> None:
        """Try a call site. If forks can repeat its operation, that operation's other trials come along."""
        occasion = first.candidate.occasion
        with self._claim_lock:
            unclaimed = self._unclaimed[occasion]
            if first not in unclaimed:
                return
            can_fork = bool(self._fork_points(occasion)) and self.coverage.is_needed(first)
            claimed = list(dict.fromkeys([first, *unclaimed]))[: FORKED_SITES_MAX if can_fork else 1]
            for trial in claimed:
                del unclaimed[trial]
        screened = (
            self._screen(worker, occasion, list(filter(self.coverage.is_needed, claimed))) if can_fork else {}
        )
        if can_fork and not screened:
            with self._claim_lock:
                self._unforkable.add(occasion)
                unclaimed |= dict.fromkeys(claimed[1:])
            claimed = [first]
        for trial in claimed:
            result = screened.get(trial)
            if result and not result.needs_assertions and all(map(self.findings.is_known, result.suspects)):
                has_note = any(suspect.is_note for suspect in result.suspects)
                self.coverage.add_success(
                    trial, result.faults, result.lost_request, result.controls, has_note=has_note
                )
            elif self._has_time() and self.coverage.is_needed(trial):
                self._try_with(worker, trial, result.suspects if result else ())
            advance(1)

    def _fork_points(self, occasion: Occasion) -> list[int]:
        if self._settings.is_deep or occasion in self._unforkable:  # Recovery shows only in a whole process.
            return []
        return [
            number for number in occasion.fork_at if self._fork_balance[bool(number)] > -FAILED_PAUSES_MAX
        ]

    def _screen(self, worker: Worker, occasion: Occasion, trials: Sequence[Trial]) -> dict[Trial, Screened]:
        history = self.histories[worker]
        command = replace(self._plan.commands[occasion.test], watch=occasion.watch, keeps_fixtures=True)
        history.is_clean = False
        for number in self._fork_points(occasion):
            screened = {}
            with (
                suppress(ForkFailed),
                self._pool.exclusively(self._pool.workers[0].tests[occasion.test]),
                worker.paused_before(replace(command, fork_at=number)) as run_in_fork,
            ):
                screened = screen(
                    lambda selector: history.count(run_in_fork(selector)),
                    trials,
                    self._settings.exemptions,
                    self._has_time,
                )
            self._fork_balance[bool(number)] += 1 if screened else -1
            if screened:
                return screened
        return {}

    def _try_first_use(self, worker: Worker, trial: Trial) -> None:
        self._try_with(worker, Trial(trial.planned, trial.planned.candidates[0]), needs_new_process=True)

    def _try_with(
        self,
        worker: Worker,
        trial: Trial,
        suspects: Sequence[Suspect] = (),
        *,
        needs_new_process: bool = False,
    ) -> None:
        """Try a call site with a whole test. `suspects` are from forks."""
        # A fault on a socket may break a client that belongs to the fixture of a module. The pool of an SQL
        # client replaces the connection, and otherwise the next control run shows it.
        survives = trial.planned.is_in_process or trial.planned.client[0] in SQL_PROTOCOLS
        with self._experiments(
            worker, trial, keeps_fixtures=survives, needs_new_process=needs_new_process
        ) as experiments:
            outcome = experiments.outcome
            try:
                experiments.try_resets(suspects)
            except NotRepeatable:
                self.coverage.add_failure(trial, SiteStatus.NOT_REPEATABLE)
                return
            if outcome.lost_request is not None:
                with suppress(NotRepeatable):
                    self._try_further_faults(trial.planned, experiments, suspects)
        self._endless_waits[trial.planned.client] += outcome.waits_forever
        if outcome.lost_request is None or outcome.has_unfired_fault:
            self.coverage.add_failure(trial, SiteStatus.NOT_REACHED)
            return
        controls = experiments.controls
        self.coverage.add_success(
            trial, outcome.faults, outcome.lost_request, controls, has_note=outcome.has_note
        )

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

    def _wants_silence(self, planned: PlannedSite) -> bool:
        has_timeouts = self._endless_waits[planned.client] < ENDLESS_WAITS_MAX
        return self._settings.is_deep and has_timeouts and planned.has_socket

    def _try_client(self, worker: Worker, client: tuple[str, str]) -> None:
        """Timeouts and pools are properties of a client, so one call site answers for all."""
        tried = [
            trial
            for trial in self.coverage.trials_with(SiteStatus.TRIED)
            if trial.planned.client == client and trial.planned.has_socket
        ]
        tried.sort(key=lambda trial: trial.candidate)
        questions = [ClientExperiments.try_timeout]
        # Django checks its connections between requests, but not under test.
        if client[1] != "django" and not tried[0].planned.is_in_process:
            questions += [ClientExperiments.try_dead_connections, ClientExperiments.try_leaks]
        for try_question in questions:
            untried = tried
            for _ in range(ADVICE_SITES_MAX):
                if not untried:
                    break
                trial, *untried = untried
                candidate = trial.candidate
                with (
                    suppress(NotRepeatable),
                    self._experiments(
                        worker, trial, keeps_fixtures=trial.planned.is_in_process
                    ) as experiments,
                ):
                    if try_question(experiments):  # The client of another server may have other settings.
                        untried = [
                            other for other in untried if other.candidate.site.server != candidate.site.server
                        ]
                    for kind, run in experiments.outcome.advice.items():
                        self.advice.append(self._writer.advice(kind, run, candidate.fault_key, client[1]))
                        untried = []
        self._tried_clients.add(client)

    @contextmanager
    def _experiments(
        self, worker: Worker, trial: Trial, *, keeps_fixtures: bool, needs_new_process: bool = False
    ) -> Iterator[ClientExperiments]:
        candidate = trial.candidate
        occasion, is_deep = candidate.occasion, self._settings.is_deep
        command = replace(
            self._plan.commands[occasion.test],
            watch=occasion.watch,
            keeps_fixtures=keeps_fixtures and not is_deep,
        )
        test = RepeatedTest(
            worker, self.histories[worker], occasion, command, needs_new_process=needs_new_process
        )
        experiments = ClientExperiments(
            candidate, test, self._settings.exemptions, self.findings.is_known, is_deep=is_deep
        )
        try:
            with self._pool.exclusively(self._pool.workers[0].tests[occasion.test]):
                yield experiments
        finally:
            self.findings.add(experiments.outcome.confirmed, experiments.outcome.unconfirmed, candidate.site)
