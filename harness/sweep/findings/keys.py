"""The keys that tell findings apart. Users store them in the file of accepted findings."""

from cutheal.harness.faults.sweep_faults import ERROR_STATUSES
from cutheal.harness.sweep.checks.suspects import Suspect
from cutheal.harness.sweep.effects.exemptions import entry_for
from cutheal.harness.sweep.recording.call_sites import project_callers, stable_key
from cutheal.harness.sweep.recording.released_keys import (
    released_causes,
    released_keys_after_commit,
    released_place_keys,
)
from cutheal.harness.sweep.results import FindingKind
from cutheal.harness.sweep.workers.messages import BODY

_KEY_KINDS = {FindingKind.DUPLICATE_WRITE: FindingKind.UNSAFE_RETRY}
"""Whether a test notices a duplicate depends on the test. It is the same bug, and keeps the same key."""

_PACING_KINDS = (FindingKind.RETRY_STORM, FindingKind.EARLY_RETRY)
"""These are bugs of one retry loop, whichever request it repeats."""

_RELEASED_KINDS = (
    FindingKind.UNSAFE_RETRY,
    FindingKind.PARTIAL_WRITE,
    FindingKind.WRONG_STATUS,
    FindingKind.MISDELIVERED_REPLY,
    FindingKind.NO_RECOVERY,
)


def family_of(kind: FindingKind) -> FindingKind:
    """Return the kind under which a finding is stored."""
    return _KEY_KINDS.get(kind, kind)


def missing_write_of(suspect: Suspect) -> str:
    """Return a name for the write that goes missing, which tells Redis keys apart by their prefix."""
    write = suspect.missing_write
    return f"{write.label} {entry_for(write)}" if write else ""


def finding_key(suspect: Suspect) -> str:
    """Return a key that two suspects share if they are in one endpoint, and one change fixes both."""
    function = f"{suspect.cause.frame.path}::{suspect.cause.frame.function}" if suspect.cause else ""
    if suspect.kind is FindingKind.PARTIAL_WRITE:
        endpoint = suspect.faulted.operation.endpoint
        place = function if function or endpoint else suspect.writer
        return stable_key(suspect.kind, endpoint, place, missing_write_of(suspect))
    return _key_with(suspect, function)


def _key_with(suspect: Suspect, function: str) -> str:
    """Release 0.9 had this key for partial writes too, and so one for each route."""
    family, faulted = family_of(suspect.kind), suspect.faulted
    if suspect.subject is not None:
        return stable_key(family, suspect.subject)
    if family is FindingKind.PARTIAL_WRITE:
        return stable_key(family, faulted.operation.endpoint or function)
    if family in _PACING_KINDS:
        return stable_key(family, faulted.record.protocol, function)
    return stable_key(family, *_scope_of(suspect, function))


def _scope_of(suspect: Suspect, function: str) -> tuple[object, ...]:
    """Return the endpoint or the place within which the findings of one kind are one bug."""
    faulted = suspect.faulted
    is_in_body = faulted.operation.number == BODY
    if is_in_body and suspect.kind is FindingKind.LOST_WRITE and suspect.run.fault not in ERROR_STATUSES:
        return (function or faulted.place_key,)  # One handler swallows them all.
    if faulted.is_in_middleware and faulted.site and faulted.site.frames:
        sender = next((caller.frame for caller in project_callers(faulted.stack)), faulted.site.frames[0])
        return sender.path, sender.function
    if is_in_body or faulted.is_in_middleware or suspect.needs_second_run:
        return (faulted.place_key,)
    return faulted.operation.endpoint, function


def earlier_keys(suspect: Suspect) -> set[str]:
    """Return the keys under which releases 0.8 to 0.10 may have reported the same bug."""
    functions = released_causes(
        suspect.faulted, suspect.cause, is_partial=suspect.kind is FindingKind.PARTIAL_WRITE
    )
    keys = {_key_with(suspect, function) for function in functions} | _keys_of_call_sites(suspect)
    if suspect.writer and suspect.cause is None:  # Release 0.10 did not tell a library's views apart.
        keys.add(stable_key(suspect.kind, suspect.faulted.operation.endpoint, "", missing_write_of(suspect)))
    return keys - {finding_key(suspect)}


def _keys_of_call_sites(suspect: Suspect) -> set[str]:
    """Release 0.8 had a finding for each call site, where there is now one for the endpoint."""
    family = family_of(suspect.kind)
    if family not in _RELEASED_KINDS or suspect.subject is not None:
        return set()
    requests = [suspect.faulted]
    if suspect.faulted.operation.number != BODY:
        requests += (suspect.control or suspect.faulted.operation).requests
    if family is FindingKind.PARTIAL_WRITE:
        return {
            stable_key(family, key) for request in requests for key in released_keys_after_commit(request)
        }
    if suspect.cause is not None:
        function = suspect.cause.frame.path, suspect.cause.frame.function
        requests = [
            request
            for request in requests
            if any((location.frame.path, location.frame.function) == function for location in request.stack)
        ]
    return {stable_key(family, key) for request in requests for key in released_place_keys(request)}
