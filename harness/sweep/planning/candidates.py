"""Describes how one operation of one test reaches a call site, and what a fault there can show."""

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import IntEnum

import msgspec

from cutheal.harness.network.protocols.commands import SQL_PROTOCOLS, CommandEffect
from cutheal.harness.sweep.checks.executions import Execution
from cutheal.harness.sweep.checks.responses import may_be_refusal
from cutheal.harness.sweep.recording.call_sites import (
    SITE_KEY_LENGTH,
    position_of_call,
    project_callers,
    stable_key,
)
from cutheal.harness.sweep.recording.runs import SentRequest
from cutheal.harness.sweep.results import CallSite
from cutheal.harness.sweep.workers.messages import BODY, Watch


class Urgency(IntEnum):
    """The order in which call sites are tried, in case the time budget runs out."""

    WRITE_OF_ROUTE = 0
    OTHER_WRITE = 1
    FUTILE_WRITE = 2
    """It changes nothing, as most statements of a cascading delete do in a test."""
    DOUBTFUL_READ = 3
    """It follows a write, or the project may mishandle its error."""
    OTHER_READ = 4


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
        position: Its number among the candidates of the occasion.
        situation: Identifies what the test has called, the writes before and after the request, and the
            blocks around it. An error that is passed on does the same in all candidates with one situation.
        follows_write: Whether a failure here can leave a part of the operation's work behind.

    """

    is_futile: bool
    occasion: Occasion
    position: int
    fault_key: str
    site: CallSite = field(compare=False)
    urgency: Urgency = field(compare=False)
    situation: str = field(compare=False)
    follows_write: bool = field(compare=False)


def candidates_in(
    execution: Execution, requests: Sequence[SentRequest]
) -> Iterator[tuple[SentRequest, Candidate]]:
    """Yield each request that can get a fault, with the candidate of the first one that has its fault key."""
    occasion, operation = _occasion_of(execution), execution.operation
    # What a fault does to a request that is refused is another question, with a site of its own.
    refusal = operation.response.status if operation.response and may_be_refusal(execution) else None
    candidates: dict[str, Candidate] = {}
    for sequence in _by_call(requests):
        writes = [_write_identity(item) for item in sequence if item.may_change_data]
        all_writes, earlier, has_written = stable_key(*writes), 0, False
        for request in sequence:
            assert request.site is not None
            assert request.fault_key is not None
            key = request.site.key
            key = key if refusal is None else stable_key(key, refusal, length=SITE_KEY_LENGTH)
            if request.fault_key not in candidates:
                follows_write = has_written and earlier < len(writes)
                candidates[request.fault_key] = Candidate(
                    _is_futile(request),
                    occasion,
                    len(candidates),
                    request.fault_key,
                    site=msgspec.structs.replace(request.site, key=key, endpoint=operation.endpoint),
                    urgency=_urgency(request, has_written=has_written),
                    situation=stable_key(
                        _callee(request), request.guards, *[all_writes, earlier] * follows_write
                    ),
                    follows_write=follows_write,
                )
            earlier += request.may_change_data
            has_written |= request.effect > CommandEffect.READ
            yield request, candidates[request.fault_key]


def _by_call(requests: Sequence[SentRequest]) -> list[list[SentRequest]]:
    """Each direct call of a test has its own effect."""
    calls = defaultdict(list)
    for request in requests:
        calls[request.call_id if request.operation.number == BODY else 0].append(request)
    return list(calls.values())


def _callee(request: SentRequest) -> str:
    """Name the route or the function that a test has called. A view has a status, unlike its helper."""
    if request.operation.endpoint or (position := position_of_call(request.stack)) is None:
        return request.operation.endpoint or ""
    return f"{request.stack[position].frame.path}::{request.stack[position].frame.function}"


def _write_identity(request: SentRequest) -> str:
    callers = (caller.identity for caller in project_callers(request.stack))
    return stable_key(request.place_key, _is_futile(request), *callers)


def _is_futile(request: SentRequest) -> bool:
    reply = request.record.reply
    has_failed = request.record.expects_reply if reply is None else reply.is_error or reply.is_empty
    return request.effect > CommandEffect.READ and has_failed


def _occasion_of(execution: Execution) -> Occasion:
    run, operation = execution.run, execution.operation
    labels = {write.label for write in execution.writes if write.request.record.protocol in SQL_PROTOCOLS}
    fork_points = {operation.number: operation.requests, BODY: run.requests}
    return Occasion(
        is_body=operation.number == BODY,
        slowness=int(math.log(1 + run.body_real_s, 3)),
        fewer_writes=-len({write.label for write in execution.writes}) if operation.number != BODY else 0,
        test=run.test,
        number=operation.number,
        name=execution.name,
        watch=Watch(operation.number, tuple(sorted(labels))),
        fork_at=tuple(
            number for number, requests in fork_points.items() if all(item.is_forkable for item in requests)
        ),
        is_isolated=all(request.is_in_process and request.has_socket for request in operation.requests),
    )


def _urgency(request: SentRequest, *, has_written: bool) -> Urgency:
    if _is_futile(request):
        return Urgency.FUTILE_WRITE
    if request.effect > CommandEffect.READ or (request.is_commit and has_written):
        is_of_route = request.operation.number != BODY and not request.operation.has_safe_method
        return Urgency.WRITE_OF_ROUTE if is_of_route else Urgency.OTHER_WRITE
    is_doubtful = has_written or request.is_handled
    return Urgency.DOUBTFUL_READ if is_doubtful else Urgency.OTHER_READ
