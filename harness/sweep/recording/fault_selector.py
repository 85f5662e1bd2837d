"""Selects the one request of a run that gets the fault."""

from dataclasses import dataclass, replace

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.sweep.interception.records import CONNECT_LABEL
from cutheal.harness.sweep.recording.call_sites import own_layer, project_callers, statement_of
from cutheal.harness.sweep.recording.released_keys import released_site_keys
from cutheal.harness.sweep.recording.runs import Run, SentRequest
from cutheal.harness.sweep.results import Frame


@dataclass(frozen=True, kw_only=True)
class FaultSelector:
    """A kind of fault, and the conditions that a request must meet to get it. None matches every request.

    Attributes:
        kind: The fault.
        site_key: The key in the ID of the fault.
        is_stored_id: Whether a user has given that ID, which an earlier release may have printed.
        caller_location: `PATH` or `PATH::FUNCTION` of any of the project's frames on the request's stack.
        request_label: The request's label, or the label or verb of one of its commands.
        app_route: The route, such as `POST /orders`, of the web request that is being served.
        occurrence: The fault hits this one of the matching requests, counted from 1.
        server: The address whose idle connections `DEAD_CONNECTION` closes.
        awaits_timeout: Whether a half-open connection stays silent until the client's timeout expires. If
            not, it is reset as soon as the client is known to have a timeout.

    """

    kind: SweepFault
    site_key: str | None = None
    is_stored_id: bool = False
    caller_location: str | None = None
    request_label: str | None = None
    app_route: str | None = None
    occurrence: int = 1
    server: str | None = None
    awaits_timeout: bool = True

    def matches(self, request: SentRequest) -> bool:
        """Return whether a request meets all conditions other than `occurrence`."""
        if request.site is None or not self._can_hit(request):
            return False
        return (
            (self.site_key is None or self._has_key(request))
            and (self.caller_location is None or self.caller_location in _caller_locations(request))
            and (self.request_label is None or self.request_label in _labels(request))
            and (self.app_route is None or self.app_route in request.operation.aliases)
        )

    def _can_hit(self, request: SentRequest) -> bool:
        """An outage begins with an attempt to connect only if the selector asks for one."""
        if request.record.label != CONNECT_LABEL:
            return self.kind is not SweepFault.REFUSE_ONCE
        is_asked_for = self.site_key is not None or self.request_label == CONNECT_LABEL
        return self.kind is SweepFault.REFUSE_ONCE or (self.kind is SweepFault.REFUSE and is_asked_for)

    def _has_key(self, request: SentRequest) -> bool:
        return self.site_key == request.fault_key or (
            self.is_stored_id and self.site_key in released_site_keys(request)
        )

    def matches_in(self, run: Run) -> list[SentRequest]:
        """Return the requests of a run that match."""
        return list(filter(self.matches, dict.fromkeys([*run.connects, *run.requests])))


def _caller_locations(request: SentRequest) -> set[str]:
    places = set()
    for caller in project_callers(request.stack):
        path, function = caller.frame.path, _outer_function(caller.frame)
        places |= {path, f"{path}::{function}", f"{path}::{function.rpartition('.')[2]}"}
    return places


def _outer_function(frame: Frame) -> str:
    """Return `reserve` for `reserve.<locals>.<lambda>`.

    Fixing a bug often removes a lambda or a nested function, and a mark should still match afterwards.
    """
    return frame.function.partition(".<locals>")[0]


def _labels(request: SentRequest) -> set[str]:
    record = request.record
    names = {record.label, statement_of(record.protocol, record.label)}
    return names | {name for command in record.commands for name in (command.label, command.verb)}


def selector_for_mark(run: Run, kind: SweepFault) -> FaultSelector:
    """Return the selector that a report suggests as a `sweep_fault` mark for a run's faulted request.

    A site key changes when the calling line is edited, so the mark names the function and the label instead.
    """
    faulted = run.faulted
    assert faulted is not None
    assert faulted.site is not None
    callers = project_callers(own_layer(faulted.stack))
    # In a middleware, the route may not be known yet when the request is sent.
    is_route_known = faulted.site.endpoint == faulted.operation.endpoint
    selector = FaultSelector(
        kind=kind,
        caller_location=f"{callers[0].frame.path}::{_outer_function(callers[0].frame)}" if callers else None,
        request_label=statement_of(faulted.record.protocol, faulted.record.label)
        if kind is not SweepFault.REFUSE_ONCE
        else None,
        app_route=faulted.site.endpoint if is_route_known else None,
    )
    # The label of a Redis transaction changes whenever a command is added to it.
    any_transaction = replace(selector, request_label="EXEC")
    if callers and any_transaction.matches_in(run)[:1] == [faulted]:
        return any_transaction
    return replace(selector, occurrence=selector.matches_in(run).index(faulted) + 1)
