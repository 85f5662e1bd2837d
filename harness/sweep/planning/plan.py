"""Collects the call sites of the reference run, and chooses a test and a turn for each."""

import math
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field

import msgspec

from cutheal.harness.network.protocols.commands import SQL_PROTOCOLS, CommandEffect, WireProtocol
from cutheal.harness.sweep.checks.effects import is_session_write, without_schema
from cutheal.harness.sweep.checks.responses import is_refusal
from cutheal.harness.sweep.checks.suspects import catching_frame
from cutheal.harness.sweep.recording.call_sites import SITE_KEY_LENGTH, Owner, client_library, stable_key
from cutheal.harness.sweep.recording.runs import Operation, Run, SentRequest
from cutheal.harness.sweep.results import CallSite, ExcludedTest, Server
from cutheal.harness.sweep.workers.messages import BODY, Phase, Watch

CANDIDATES_MAX = 3
"""How many tests are kept for a call site, in case the best one cannot be repeated."""

SITES_PER_TURN = 4
"""How many call sites of one operation are tried before the next operation gets its turn."""

EXCLUSION_REASONS = {
    "failed": "fails without a fault",
    "hung": "hangs without a fault",
    "crashed": "crashes pytest without a fault",
    "not collected": "has a different ID in each process",
    "uses cutheal": "uses cutheal's own fixtures",
    "no body": "is run by a class in which cutheal cannot tell the test from its setup",
}


@dataclass(frozen=True, order=True)
class Occasion:
    """An operation in a passing test. The best one for a fault sorts first.

    Attributes:
        is_body: More can be checked in a request to a web application.
        slowness: The test's duration, so coarse that two sweeps choose the same test.
        fewer_writes: The negated number of writes. A lost write can show only where there is one.
        name: The endpoint, or the test.
        fork_at: The operations before which a fork gets a copy of all that the rest can change, best first.
        is_isolated: Whether the test throws away whatever the operation writes.

    """

    is_body: bool
    slowness: int
    fewer_writes: int
    test: str
    number: int
    name: str = field(compare=False)
    watch: Watch = field(compare=False)
    fork_at: tuple[int, ...] = field(compare=False)
    is_isolated: bool = field(compare=False)


@dataclass(frozen=True, order=True)
class Candidate:
    """An occasion that reaches a call site, and the key that selects the request there.

    Attributes:
        is_futile: Whether the request is a write that fails or changes nothing even without a fault, as in a
            test of error handling. Such a write cannot be seen to be lost or repeated.

    """

    is_futile: bool
    occasion: Occasion
    fault_key: str = field(compare=False)
    site: CallSite = field(compare=False)


@dataclass(eq=False)
class PlannedSite:
    """A call site of the reference run.

    Attributes:
        client: The protocol and the library that speaks it. Tests may start a server on a new port each time.
        urgency: Sites with a lower value are tried first, in case the time budget runs out.
        is_in_process: As in `SentRequest`.
        has_socket: As in `SentRequest`.

    """

    site: CallSite
    client: tuple[str, str]
    urgency: int
    is_in_process: bool
    has_socket: bool
    requests: int = 0
    candidates: list[Candidate] = field(default_factory=list)


class Plan:
    """Adds up the runs of the reference run. It keeps no requests, so it stays small.

    Args:
        only: Texts of which a request's description must contain one, or none to keep every request.

    Attributes:
        housekeeping: Writes that even a GET request makes, such as those to counters of visits.
        timings: For each test, a run without its requests.
        unselected_sites: The keys of the call sites that `only` has left out.
        has_view_transaction: Whether any view makes several writes in a transaction that spans all of it.
        has_hanging_commit_hook: Whether a test hung because an `on_commit` hook ran.

    """

    def __init__(self, only: Sequence[str] = ()) -> None:
        self.tests = 0
        self.excluded: list[ExcludedTest] = []
        self.traffic: Counter[Server] = Counter()
        self.housekeeping: set[str] = set()
        self.timings: dict[str, Run] = {}
        self.unselected_sites: set[str] = set()
        self.has_view_transaction = False
        self.has_hanging_commit_hook = False
        self.requests_outside_body = 0
        self.requests_of_tests = 0
        self.requests_of_unusable_tests = 0
        self._only = only
        self._selected_stacks: dict[int, bool] = {}
        self._sites: dict[str, PlannedSite] = {}

    def add(self, run: Run) -> None:
        """Add the run of one test."""
        self.tests += 1
        self.requests_outside_body += run.requests_outside_body
        is_unseen = run.has_passed and not run.has_body and run.requests_outside_body
        if reason := EXCLUSION_REASONS.get("no body" if is_unseen else run.outcome):
            self.excluded.append(ExcludedTest(run.test, reason))
        if not run.has_passed:
            self.requests_of_unusable_tests += len(run.requests)
            return
        self.timings[run.test] = Run(
            run.test,
            defers_commit_hooks=run.defers_commit_hooks,
            body_real_s=run.body_real_s,
            total_real_s=run.total_real_s,
        )
        tests_application = any(request.site and request.operation.number != BODY for request in run.requests)
        by_operation = defaultdict(list)
        for request in run.requests:
            if request.site is None or (tests_application and _prepares_or_inspects(request)):
                self.requests_of_tests += (
                    request.effect > CommandEffect.HANDSHAKE and request.operation.number == BODY
                )
            else:
                self.traffic[request.site.server] += 1
                by_operation[request.operation].append(request)
        for operation, requests in by_operation.items():
            self._add_operation(run, operation, requests)

    def _add_operation(self, run: Run, operation: Operation, requests: list[SentRequest]) -> None:
        if operation.has_safe_method:
            self.housekeeping |= _write_labels(operation.writes())
        self.has_view_transaction |= _has_view_transaction(operation)
        occasion = _occasion_of(run, operation)
        # What a fault does to a request that is refused is another question, with a site of its own.
        refusal = operation.response.status if operation.response and is_refusal(operation) else None
        seen: set[str] = set()
        has_written = False
        for request in requests:
            assert request.site is not None
            assert request.fault_key is not None
            key = (
                request.site.key
                if refusal is None
                else stable_key(request.site.key, refusal, length=SITE_KEY_LENGTH)
            )
            has_written |= request.effect > CommandEffect.READ
            if not self._is_selected(request):
                self.unselected_sites.add(key)
                continue
            if key not in seen:
                seen.add(key)
                site = msgspec.structs.replace(request.site, key=key, endpoint=operation.endpoint)
                self._add_candidate(
                    request,
                    Candidate(_is_futile(request), occasion, request.fault_key, site),
                    has_written=has_written,
                )
            self._sites[key].requests += 1

    def _add_candidate(self, request: SentRequest, candidate: Candidate, *, has_written: bool) -> None:
        site = candidate.site
        if site.key not in self._sites:
            client = (site.server.protocol, client_library(request.stack))
            urgency = _urgency(request, has_written=has_written)
            self._sites[site.key] = PlannedSite(
                site, client, urgency, request.is_in_process, request.has_socket
            )
        planned = self._sites[site.key]
        if all(other.occasion.test != candidate.occasion.test for other in planned.candidates):
            planned.candidates = sorted([*planned.candidates, candidate])[:CANDIDATES_MAX]
            planned.site = planned.candidates[0].site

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
        """Return the call sites in the order in which to try them. The operations take turns."""
        ordered = sorted(self._sites.values(), key=lambda planned: (planned.urgency, planned.candidates[0]))
        earlier_sites: Counter[tuple[int, str]] = Counter()
        turns = {}
        for planned in ordered:
            queue = planned.urgency, planned.candidates[0].occasion.name
            turns[planned] = earlier_sites[queue] // SITES_PER_TURN
            earlier_sites[queue] += 1
        return sorted(ordered, key=lambda planned: (planned.urgency, turns[planned]))


def _is_futile(request: SentRequest) -> bool:
    reply = request.record.reply
    has_failed = request.record.expects_reply if reply is None else reply.is_error or reply.is_empty
    return request.effect > CommandEffect.READ and has_failed


def _prepares_or_inspects(request: SentRequest) -> bool:
    """A test of a web application calls the project through helpers to set up, and directly to look."""
    if request.operation.number != BODY:
        return False
    test_frames = sum(location.owner is Owner.TESTS for location in request.stack)
    return test_frames > 1 or (test_frames == 1 and not request.may_change_data)


def _write_labels(requests: Sequence[SentRequest]) -> set[str]:
    """A Redis command has no target, so its label would stand for every key."""
    return {
        without_schema(command.label)
        for request in requests
        if request.record.protocol in (*SQL_PROTOCOLS, WireProtocol.HTTP)
        for command in request.record.commands
        if command.effect is CommandEffect.WRITE
    }


def _has_view_transaction(operation: Operation) -> bool:
    in_view = [request for request in operation.requests if request.phase is Phase.VIEW and request.site]
    statements = [request for request in in_view if request.record.protocol in SQL_PROTOCOLS]
    labels = {label for label in _write_labels(statements) if not is_session_write(label)}
    commits = [
        request for request in statements if request.may_change_data and not _leaves_transaction_open(request)
    ]
    return (
        operation.number != BODY
        and len(labels) > 1
        and len(commits) <= 1
        and _leaves_transaction_open(statements[0])
    )


def _leaves_transaction_open(request: SentRequest) -> bool:
    return request.record.reply is not None and request.record.reply.is_in_transaction


def _occasion_of(run: Run, operation: Operation) -> Occasion:
    writes = operation.writes()
    fork_points = {operation.number: operation.requests, BODY: run.requests}
    return Occasion(
        is_body=operation.number == BODY,
        slowness=int(math.log(1 + run.body_real_s, 3)),
        fewer_writes=-len({request.record.label for request in writes}) if operation.number != BODY else 0,
        test=run.test,
        number=operation.number,
        name=operation.endpoint or run.test,
        watch=Watch(operation.number, tuple(sorted(_write_labels(writes)))),
        fork_at=tuple(
            number for number, requests in fork_points.items() if all(item.is_forkable for item in requests)
        ),
        is_isolated=all(request.is_in_process and request.has_socket for request in operation.requests),
    )


def _urgency(request: SentRequest, *, has_written: bool) -> int:
    """Writes come first, and then the reads whose error the project may mishandle."""
    is_in_body = request.operation.number == BODY
    is_write = request.effect > CommandEffect.READ or (request.is_commit and has_written)
    if is_write and not request.operation.has_safe_method:  # What a GET request writes is housekeeping.
        return 1 if is_in_body else 0
    if is_refusal(request.operation) and catching_frame(request):  # This is how a check fails open.
        return 0
    return 2 if has_written or catching_frame(request) else 3 + is_in_body
