"""Turns the reference run into a list of call sites, each with the tests that are best suited to try it."""

import math
from collections import Counter
from dataclasses import dataclass, field

from cutheal.harness.sweep.call_sites import client_library
from cutheal.harness.sweep.checks import own_commits
from cutheal.harness.sweep.protocols.commands import CommandEffect
from cutheal.harness.sweep.results import CallSite, ExcludedTest, Server
from cutheal.harness.sweep.runs import Commit, Run, SentRequest
from cutheal.harness.sweep.transactions import may_change_data

CANDIDATES_MAX = 3
"""How many tests are kept for a call site, in case the best one cannot be repeated."""

EXCLUSION_REASONS = {
    "failed": "fails without a fault",
    "hung": "hangs without a fault",
    "crashed": "crashes pytest without a fault",
    "not collected": "has a different ID in each process",
    "uses cutheal": "uses cutheal's own fixtures",
}


@dataclass(frozen=True, order=True)
class Candidate:
    """A passing test that reaches a call site. The best one sorts first.

    Attributes:
        lacks_endpoint: More can be checked inside a request of a test client.
        slowness: Its duration, so coarse that two sweeps choose the same test.
        commits: For a site after a commit, the endpoint's commits before and after it.

    """

    lacks_endpoint: bool
    slowness: int
    test: str
    site: CallSite = field(compare=False)
    commits: tuple[list[Commit], list[Commit]] | None = field(compare=False, default=None)


@dataclass(eq=False)
class PlannedSite:
    """A call site of the reference run.

    Attributes:
        client: The protocol and the library that speaks it. Tests may start a server on a new port each time.
        urgency: Sites with a lower value are tried first, in case the time budget runs out.

    """

    site: CallSite
    client: tuple[str, str]
    urgency: int
    is_after_commit: bool
    requests: int = 0
    candidates: list[Candidate] = field(default_factory=list)


class Plan:
    """Adds up the runs of the reference run. It keeps no requests, so it stays small.

    Attributes:
        housekeeping: Writes that even a GET request commits, such as sessions and counters of visits.
        timings: For each test, a run without its requests.

    """

    def __init__(self) -> None:
        self.tests = 0
        self.excluded: list[ExcludedTest] = []
        self.traffic: Counter[Server] = Counter()
        self.housekeeping: set[str] = set()
        self.timings: dict[str, Run] = {}
        self.requests_outside_body = 0
        self.requests_of_tests = 0
        self.requests_of_unusable_tests = 0
        self._sites: dict[str, PlannedSite] = {}

    def add(self, run: Run) -> None:
        """Add the run of one test."""
        self.tests += 1
        self.requests_outside_body += run.requests_outside_body
        if run.outcome in EXCLUSION_REASONS:
            self.excluded.append(ExcludedTest(run.test, EXCLUSION_REASONS[run.outcome]))
        if not run.has_passed:
            self.requests_of_unusable_tests += len(run.requests)
            return
        self.timings[run.test] = Run(run.test, body_real_s=run.body_real_s, total_real_s=run.total_real_s)
        for call in run.endpoints:
            if call.name.startswith(("GET ", "HEAD ")):
                self.housekeeping.update(write for commit in call.commits for write in commit)
        seen: set[str] = set()
        for request in run.requests:
            if request.site is None:
                self.requests_of_tests += request.record.effect > CommandEffect.HANDSHAKE
                continue
            self.traffic[request.site.server] += 1
            for site in filter(None, (request.site, request.after_commit)):
                self._add_request(run, request, site, is_first=site.key not in seen)
                seen.add(site.key)

    def _add_request(self, run: Run, request: SentRequest, site: CallSite, *, is_first: bool) -> None:
        is_after_commit = site is request.after_commit
        if site.key not in self._sites:
            client = (site.server.protocol, client_library(request.stack))
            urgency = 0 if is_after_commit else _urgency(request)
            self._sites[site.key] = PlannedSite(site, client, urgency, is_after_commit)
        planned = self._sites[site.key]
        planned.requests += 1
        if not is_first:
            return
        commits = None
        if is_after_commit and request.endpoint:
            if (request.endpoint.status or 500) >= 400:
                return
            all_commits = request.endpoint.commits
            commits = all_commits[: request.commits_before], all_commits[request.commits_before :]
        slowness = int(math.log(1 + run.body_real_s, 3))
        candidate = Candidate(request.endpoint is None, slowness, run.test, site, commits)
        planned.candidates = sorted([*planned.candidates, candidate])[:CANDIDATES_MAX]

    def sites(self) -> list[PlannedSite]:
        """Return the call sites in the order in which to try them."""
        sites = []
        for planned in self._sites.values():
            planned.candidates = [item for item in planned.candidates if self._is_useful(item)]
            if planned.candidates:
                planned.site = planned.candidates[0].site
                sites.append(planned)
        return sorted(sites, key=lambda planned: (planned.urgency, planned.candidates[0], planned.site.key))

    def _is_useful(self, candidate: Candidate) -> bool:
        """A site after a commit matters only if the endpoint has work of its own on both sides of it."""
        return all(own_commits(commits, self.housekeeping) for commits in candidate.commits or ())


def _urgency(request: SentRequest) -> int:
    if request.record.effect >= CommandEffect.UNKNOWN:
        return 1
    return 2 if may_change_data(request.record) else 3


def matches_filter(site: CallSite, text: str) -> bool:
    """Return whether `--cutheal-sweep-only` selects a call site."""
    return any(text in str(part) for part in (*site.frames, site.label, site.endpoint or "", site.server))
