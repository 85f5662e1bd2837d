"""Selects the one request of a run that gets the fault."""

from dataclasses import dataclass, replace

from cutheal.harness.sweep.call_sites import project_callers, statement_of
from cutheal.harness.sweep.results import FaultKind, Frame
from cutheal.harness.sweep.runs import Run, SentRequest


@dataclass(frozen=True, kw_only=True)
class Target:
    """A fault, and the conditions that its request must meet.

    Attributes:
        kind: The fault.
        site_key: The key of its call site.
        at: `PATH` or `PATH::FUNCTION` of one of the project's frames.
        request: Its label, or the label or verb of one of its commands.
        endpoint: The test client's request that it serves.
        occurrence: Which of the matching requests gets the fault, from 1.
        server: The address whose idle connections `DEAD_CONNECTION` closes.
        awaits_timeout: Whether to wait for a client's timeout, once it is known to have one.

    """

    kind: FaultKind
    site_key: str | None = None
    at: str | None = None
    request: str | None = None
    endpoint: str | None = None
    occurrence: int = 1
    server: str | None = None
    awaits_timeout: bool = True

    def matches(self, request: SentRequest) -> bool:
        """Return whether a request meets all conditions other than `occurrence`."""
        if request.site is None:
            return False
        return (
            (self.site_key is None or request.is_from(self.site_key))
            and (self.at is None or self.at in _places(request))
            and (self.request is None or self.request in _names(request))
            and (self.endpoint is None or self.endpoint == request.site.endpoint)
        )

    def matches_in(self, run: Run) -> list[SentRequest]:
        """Return the requests of a run that match."""
        return [request for request in run.requests if self.matches(request)]


def _places(request: SentRequest) -> set[str]:
    places = set()
    for caller in project_callers(request.stack):
        path, function = caller.frame.path, _outer_function(caller.frame)
        places |= {path, f"{path}::{function}", f"{path}::{function.rpartition('.')[2]}"}
    return places


def _outer_function(frame: Frame) -> str:
    """A lambda or a nested function often disappears with a fix, so it counts as the function around it."""
    return frame.function.partition(".<locals>")[0]


def _names(request: SentRequest) -> set[str]:
    record = request.record
    names = {record.label, statement_of(record.protocol, record.label)}
    return names | {name for command in record.commands for name in (command.label, command.verb)}


def describing_target(run: Run, kind: FaultKind) -> Target:
    """Return a target for a run's faulted request that names no line, so that it outlives a fix."""
    faulted = run.faulted
    assert faulted is not None
    assert faulted.site is not None
    callers = project_callers(faulted.stack)
    at = f"{callers[0].frame.path}::{_outer_function(callers[0].frame)}" if callers else None
    request = statement_of(faulted.record.protocol, faulted.record.label)
    target = Target(kind=kind, at=at, request=request, endpoint=faulted.site.endpoint)
    return replace(target, occurrence=target.matches_in(run).index(faulted) + 1)
