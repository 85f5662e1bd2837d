"""What one run of one test did: its requests, the endpoints that they served, and its outcome."""

from dataclasses import dataclass, field
from functools import cached_property
from typing import Literal

from cutheal.harness.sweep.call_sites import Location
from cutheal.harness.sweep.interception.records import Request
from cutheal.harness.sweep.messages import Failure, Outcome
from cutheal.harness.sweep.results import CallSite, FaultKind

Commit = tuple[str, ...]
"""The distinct writes of one committed transaction, such as `INSERT orders`."""


@dataclass(eq=False)
class EndpointCall:
    """One request of a web framework's test client.

    Attributes:
        name: The method and the route, such as `POST /orders`.
        status: The HTTP status, or None if it is not known.
        commits: The SQL transactions that it has committed.

    """

    name: str
    is_django: bool
    status: int | None = None
    commits: list[Commit] = field(default_factory=list)


@dataclass(eq=False)
class SentRequest:
    """A request that was sent while the body of a test ran.

    Attributes:
        record: The proxy's record, which gets the reply later.
        stack: The sender's frames, innermost first.
        site: Its call site, or None for a handshake and for a request of the test itself.
        endpoint: The test client's request that was being served.
        after_commit: Its second call site, if it is the endpoint's first write after a commit.
        commits_before: How many transactions the endpoint had committed.

    """

    record: Request
    stack: tuple[Location, ...]
    site: CallSite | None
    endpoint: EndpointCall | None = None
    after_commit: CallSite | None = None
    commits_before: int = 0

    def is_from(self, site_key: str) -> bool:
        """Return whether one of its call sites has this key."""
        return any(site and site.key == site_key for site in (self.site, self.after_commit))


@dataclass(eq=False)
class Run:
    """One run of a test.

    Attributes:
        outcome: As in `RunFinished`, or `hung` or `crashed`.
        faulted: The request that got the fault, or None if the fault never fired.
        endless_wait: How the client waited on a silent connection, if it showed no sign of a timeout.
        kept_silent_connection: Whether the client stopped waiting on it, but did not close it.
        closed_connections: How many idle connections `DEAD_CONNECTION` has closed.

    """

    test: str
    fault: FaultKind | None = None
    outcome: Outcome | Literal["hung", "crashed"] = "crashed"
    failures: tuple[Failure, ...] = ()
    reports: tuple[str, ...] = ()
    requests: list[SentRequest] = field(default_factory=list)
    requests_outside_body: int = 0
    endpoints: list[EndpointCall] = field(default_factory=list)
    faulted: SentRequest | None = None
    endless_wait: str | None = None
    kept_silent_connection: bool = False
    closed_connections: int = 0
    body_real_s: float = 0.0
    total_real_s: float = 0.0

    @property
    def has_passed(self) -> bool:
        """Whether the test's setup and body passed."""
        return self.outcome == "passed"

    @property
    def has_failed(self) -> bool:
        """Whether the test failed, hung or crashed. A skipped test has neither passed nor failed."""
        return self.outcome in ("failed", "hung", "crashed")

    @cached_property
    def after_fault(self) -> list[SentRequest]:
        """The requests that followed the faulted one, once the run has ended."""
        return self.requests[self.requests.index(self.faulted) + 1 :] if self.faulted else []

    def first_from(self, site_key: str) -> SentRequest | None:
        """Return the first request from a call site, or None if the run did not reach it."""
        return next((request for request in self.requests if request.is_from(site_key)), None)

    def counterpart(self, other: "Run", endpoint: EndpointCall) -> EndpointCall | None:
        """Return this run's version of an endpoint call in another run of the same test."""
        position = [call for call in other.endpoints if call.name == endpoint.name].index(endpoint)
        calls = [call for call in self.endpoints if call.name == endpoint.name]
        return calls[position] if position < len(calls) else None
