"""Collects the call sites of the reference run, and puts the tests that reach them into an order."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from cutheal.harness.network.protocols.commands import SQL_PROTOCOLS, CommandEffect
from cutheal.harness.sweep.checks.accounting import Account, exemption_of, unchecked
from cutheal.harness.sweep.checks.executions import Execution
from cutheal.harness.sweep.effects.exemptions import BY_PROJECT, Exemptions
from cutheal.harness.sweep.findings.descriptions import describe_failure
from cutheal.harness.sweep.planning.candidates import Candidate, candidates_in
from cutheal.harness.sweep.recording.call_sites import (
    SITE_KEY_LENGTH,
    Owner,
    Project,
    client_library,
    stable_key,
)
from cutheal.harness.sweep.recording.runs import Operation, Run, SentRequest
from cutheal.harness.sweep.results import (
    UNSTABLE_ID,
    CallSite,
    ExcludedTest,
    Server,
    WriteResult,
    WriteStatus,
)
from cutheal.harness.sweep.workers.messages import BODY, Circumstance, Phase, RunTest

SITES_PER_TURN = 4
"""How many call sites of one operation are tried before the next operation gets its turn."""

EXCLUSION_REASONS = {
    "failed": "fails without a fault",
    "hung": "hangs without a fault",
    "crashed": "crashes pytest without a fault",
    "not collected": UNSTABLE_ID,
    "uses cutheal": "uses cutheal's own fixtures",
    "no body": "is run by a class in which cutheal cannot tell the test from its setup",
    "keeps its transaction": "gets no SQL faults, because its on_commit hooks must not run",
}

_UNSEEN = unchecked("sqlite3 gets faults only through Django or SQLAlchemy", "use one of those, or a server")


@dataclass(eq=False)
class PlannedSite:
    """A call site of the reference run.

    Attributes:
        client: The protocol and the library that speaks it. Tests may start a server on a new port each time.
        is_in_process: As in `SentRequest`.
        has_socket: As in `SentRequest`.
        exemptions: For each write that it has sent, why that is exempt, or None. It is empty for a read.
        candidates: Every occasion that reaches it. Once the plan is complete, the best comes first.

    """

    client: tuple[str, str]
    is_in_process: bool
    has_socket: bool
    requests: int = 0
    exemptions: set[str | None] = field(default_factory=set)
    candidates: list[Candidate] = field(default_factory=list)

    @property
    def site(self) -> CallSite:
        """The call site, as the best candidate reaches it."""
        return self.candidates[0].site


class Trial(NamedTuple):
    """A call site, and one occasion to try it."""

    planned: PlannedSite
    candidate: Candidate


class Plan:
    """Adds up the runs of the reference run. It keeps no requests, so it stays small.

    Args:
        project: Tells where a test has failed.
        exemptions: The writes that the project has exempted.
        only: Texts of which a request's description must contain one, or none to keep every request.

    Attributes:
        commands: For each test that has passed, how to run it again.
        unselected_sites: The keys of the call sites that `only` has left out.
        unseen_writes: The writes that have no call site, because they can get no fault.
        has_view_transaction: Whether any view makes several writes in a transaction that spans all of it.
        has_hanging_commit_hook: Whether a test hung because an `on_commit` hook ran.

    """

    def __init__(self, project: Project, exemptions: Exemptions, only: Sequence[str] = ()) -> None:
        self.tests = 0
        self.excluded: list[ExcludedTest] = []
        self.traffic: Counter[Server] = Counter()
        self.commands: dict[str, RunTest] = {}
        self.unselected_sites: set[str] = set()
        self.missing_hooks: set[str] = set()
        self.unseen_writes: dict[WriteResult, None] = {}
        self.has_view_transaction = False
        self.has_hanging_commit_hook = False
        self.requests_outside_body = 0
        self.requests_of_tests = 0
        self.requests_of_unusable_tests = 0
        self._project = project
        self._exemptions = exemptions
        self._only = only
        self._selected_stacks: dict[int, bool] = {}
        self._sites: dict[str, PlannedSite] = {}

    def add(self, run: Run, *, defers_commit_hooks: bool = False, expects_fault: bool = False) -> None:
        """Add the run of one test. One that `expects_fault` need not pass without it."""
        self.tests += 1
        self.requests_outside_body += run.requests_outside_body
        self.missing_hooks.update(run.missing_hooks)
        if reason := EXCLUSION_REASONS.get(_outcome_for_sweeping(run)):
            failure = describe_failure(run, self._project) if run.failures else None
            message = run.failures[0].message if run.failures else ""
            is_expected = run.outcome == "uses cutheal" or (expects_fault and run.has_failed)
            self.excluded.append(ExcludedTest(run.test, reason, failure, message, not is_expected))
        if not run.has_passed:
            self.requests_of_unusable_tests += len(run.requests)
            return
        self.commands[run.test] = RunTest(
            run.test,
            defers_commit_hooks=defers_commit_hooks,
            usual_real_s=(run.body_real_s, run.total_real_s),
        )
        tests_application = any(request.site and request.operation.number != BODY for request in run.requests)
        by_operation = defaultdict(list)
        for request in run.requests:
            if request.site is None or (tests_application and _prepares_or_inspects(request)):
                self.requests_of_tests += (
                    request.effect > CommandEffect.HANDSHAKE and request.operation.number == BODY
                )
                continue
            self.traffic[request.site.server] += 1
            if not request.begins_transaction:  # The query that follows stands for it.
                by_operation[request.operation].append(request)
        for operation, requests in by_operation.items():
            self._add_operation(run, operation, requests)
        for operation in run.operations.values():
            self._add_unseen_writes(operation.endpoint or run.test, operation)

    def _add_unseen_writes(self, name: str, operation: Operation) -> None:
        """All such writes to one table have one key, because they call for one decision."""
        for write in operation.unseen_writes:
            key = stable_key("unseen", write.table, length=SITE_KEY_LENGTH)
            label = f"{write.verb} {write.table}"
            site = CallSite(key, Server("SQLite", ""), label, (write.frame,), operation.endpoint)
            is_exempt = self._exemptions.names_table(write.table, operation.aliases)
            account = Account(WriteStatus.EXEMPT, BY_PROJECT) if is_exempt else _UNSEEN
            if not self._only or self._matches([write.frame, label, site.endpoint or "", site.server]):
                self.unseen_writes[WriteResult(site, name, *account)] = None

    def _add_operation(self, run: Run, operation: Operation, requests: list[SentRequest]) -> None:
        execution = Execution(run, operation, self._exemptions)
        self.has_view_transaction |= _has_view_transaction(execution)
        seen: set[str] = set()
        for request, candidate in candidates_in(execution, requests):
            key = candidate.site.key
            if not self._is_selected(request):
                self.unselected_sites.add(key)
                continue
            if key not in self._sites:
                client = (candidate.site.server.protocol, client_library(request.stack))
                self._sites[key] = PlannedSite(client, request.is_in_process, request.has_socket)
            planned = self._sites[key]
            planned.requests += 1
            if candidate.fault_key not in seen:
                seen.add(candidate.fault_key)
                planned.candidates.append(candidate)
                if request.effect > CommandEffect.READ:
                    planned.exemptions.add(exemption_of(run, request, self._exemptions))

    def _is_selected(self, request: SentRequest) -> bool:
        if not self._only:
            return True
        if id(request.stack) not in self._selected_stacks:
            frames = [
                location.frame for location in request.stack if location.owner is not Owner.STANDARD_LIBRARY
            ]
            self._selected_stacks[id(request.stack)] = self._matches(frames)
        site = request.site
        assert site is not None
        return self._selected_stacks[id(request.stack)] or self._matches(
            [site.label, request.operation.endpoint or "", site.server]
        )

    def _matches(self, parts: Sequence[object]) -> bool:
        return any(text in str(part) for part in parts for text in self._only)

    def sites(self) -> list[PlannedSite]:
        """Return the call sites, most urgent first."""
        for planned in self._sites.values():
            planned.candidates.sort()
        return sorted(self._sites.values(), key=lambda planned: _priority(planned.candidates[0]))


def first_trials(sites: Sequence[PlannedSite]) -> list[Trial]:
    """Return the best candidate for each situation of each call site. The operations take turns."""
    earlier_sites: Counter[tuple[int, str]] = Counter()
    order = {}
    for planned in sites:
        best = {candidate.situation: candidate for candidate in reversed(planned.candidates)}
        for position, candidate in enumerate(sorted(best.values())):
            queue = candidate.urgency, candidate.occasion.name
            order[Trial(planned, candidate)] = (
                candidate.urgency,
                position > 0,
                earlier_sites[queue] // SITES_PER_TURN,
            )
            earlier_sites[queue] += 1
    return sorted(order, key=order.__getitem__)


def all_trials(sites: Sequence[PlannedSite]) -> list[Trial]:
    """Return every candidate of every call site. The call sites take turns."""
    order = {
        Trial(planned, candidate): position
        for planned in sites
        for position, candidate in enumerate(planned.candidates)
    }
    return sorted(order, key=order.__getitem__)


def _priority(candidate: Candidate) -> tuple[object, ...]:
    """The call sites of one operation stay in the order of their requests."""
    return candidate.urgency, candidate.is_futile, candidate.occasion


def _prepares_or_inspects(request: SentRequest) -> bool:
    """A test of a web application calls the project through helpers to set up, and directly to look."""
    if request.operation.number != BODY:
        return False
    test_frames = sum(location.owner is Owner.TESTS for location in request.stack)
    return test_frames > 1 or (test_frames == 1 and not (request.may_change_data or request.is_handled))


def _has_view_transaction(execution: Execution) -> bool:
    in_view = [request for request in execution.requests if request.phase is Phase.VIEW and request.site]
    statements = [request for request in in_view if request.record.protocol in SQL_PROTOCOLS]
    tables = {write.table for write in execution.applied_writes if write.table}
    commits = [
        request for request in statements if request.may_change_data and not _leaves_transaction_open(request)
    ]
    is_of_route = execution.operation.number != BODY and len(tables) > 1 and bool(statements)
    return is_of_route and len(commits) <= 1 and _leaves_transaction_open(statements[0])


def _leaves_transaction_open(request: SentRequest) -> bool:
    return request.record.reply is not None and request.record.reply.is_in_transaction


def _outcome_for_sweeping(run: Run) -> str:
    """Return a run's outcome, or what keeps faults from a test that has passed."""
    if run.has_passed and not run.has_body and run.requests_outside_body:
        return "no body"
    if (
        run.has_passed
        and Circumstance.VISIBLE_TRANSACTION in run.circumstances
        and Circumstance.HIDDEN_TRANSACTION not in run.circumstances
    ):
        return "keeps its transaction"  # Only a web request would have hidden it.
    return run.outcome
