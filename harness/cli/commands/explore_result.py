"""Formats the result of `cutheal explore` as a JSON document and as text."""

from collections import Counter
from collections.abc import Iterator, Sequence
from shlex import quote
from typing import Any

import msgspec

from cutheal.harness.cluster.reuse.age import ClusterAge
from cutheal.harness.faults.catalog import AtLogLine, KillNode
from cutheal.harness.faults.generator import AIMED_AT_LEADER
from cutheal.harness.faults.roles import FaultStart, describe_assignment
from cutheal.harness.faults.schedule import Schedule
from cutheal.harness.search.failure_rate import FailureRate
from cutheal.harness.search.failure_search import FailureSearch
from cutheal.harness.search.run_protocol import RunReport
from cutheal.harness.search.set_aside import Cause, set_aside_lines
from cutheal.output.excerpt import pluralize

Document = dict[str, Any]

REPEATED_ON = {"new": "a new cluster", "aged": "a new cluster aged the same way"}


def result_document(search: FailureSearch) -> Document:
    """Return what `--json` prints."""
    tally, found = search.tally, search.found
    repeats = {kind: {"failed": rate.failed, "runs": rate.runs} for kind, rate in search.repeats.items()}
    was_tried = any(rate.runs for rate in search.repeats.values())
    return {
        "schedules": tally.runs,
        "per_minute": round(tally.runs_per_minute, 1),
        "faults": dict(tally.faults_by_kind),
        "speeds": [
            {"speed": speed, "schedules": runs, "reason": reason}
            for (speed, reason), runs in tally.runs_by_speed.most_common()
        ],
        "unproved": tally.set_aside_runs,
        "why_unproved": tally.last_set_aside_cause or "",
        "set_aside": msgspec.to_builtins(tally.set_aside.causes),
        "seed": search.seed,
        "failed": found is not None,
        "inconclusive": found is None and tally.is_inconclusive,
        "violation": found is not None and found.is_violation,
        "added": _added_kinds_played(found) if found else [],
        "reason": found.reason if found else "",
        "message": found.message if found else "",
        "bundle": found.bundle if found else "",
        "earlier_schedules": len(found.age.earlier) if found and found.age else 0,
        "speed": found.age.speed if found and found.age else 1.0,
        "repeated": any(rate.failed for rate in search.repeats.values()) if was_tried else None,
        "repeats": repeats,
        "left_out": search.baseline.unsupported_kinds if search.baseline else {},
        "runs_without_faults": len(search.fault_free_runs),
        "failed_without_faults": search.needs_faults is False,
        "needs_faults": search.needs_faults,
        "unfinished": tally.unfinished_runs,
        "unresolved": [] if found else tally.shortcut_failures.unresolved,
        "cutheal_errors": tally.harness_errors,
    }


def result_lines(test: str, search: FailureSearch, *, is_deterministic: bool) -> Iterator[str]:
    """Yield what a search on this machine found, and the commands to run next."""
    document, found = result_document(search), search.found
    yield from opening_lines(test, document)
    if found is not None:
        yield from fault_lines(found.played, found.starts)
        if added := _added_kinds_played(found):
            # The failing run may have been limited to the added kinds.
            own_kinds = ",".join(
                _own_kinds(search.baseline if search.baseline and search.baseline.plans else found)
            )
            yield f"  explore added {' and '.join(added)}; to use only the test's kinds: --faults {own_kinds}"
        yield from violation_lines(document, found.age)
    yield f"tried {search.tally}"
    yield from speed_lines(document)
    yield from set_aside_lines(search.tally.set_aside.causes)
    if found is None:
        return
    runs = search.fault_free_runs
    if document["failed_without_faults"]:
        yield f"without faults: {runs[-1].message}"
        if runs[-1].bundle:
            yield f"how often it fails without faults: cutheal replay {quote(runs[-1].bundle)}"
    elif runs:
        caveat = "" if document["needs_faults"] else ", which is too few to tell whether it needs faults"
        yield f"without faults it fails in {FailureRate(0, len(runs))}{caveat}"
    yield from next_steps(document, is_deterministic=is_deterministic)


def speed_lines(document: Document) -> Iterator[str]:
    """Yield at which speeds the schedules ran, and why. A test that could not be explored has none."""
    for entry in document.get("speeds", ()):
        how = "not accelerated" if entry["speed"] == 1 else f"at speed {entry['speed']:g}"
        yield f"  {entry['schedules']} {how}: {entry['reason']}"


def _own_kinds(run: RunReport) -> list[str]:
    """Return the fault kinds of the test's first block, as they were before the search changed them."""
    replaced = {aimed: kind for kind, aimed in AIMED_AT_LEADER.items() if aimed in run.added_kinds}
    kinds = [replaced.get(kind, kind) for kind in run.plans[0].faults]
    return [kind for kind in kinds if kind not in run.added_kinds] or ["kill"]


def _added_kinds_played(run: RunReport) -> list[str]:
    """Return the fault kinds that the search added to a test and that occur in a run.

    A schedule contains only single kills, so these kinds are recognized by their patterns.
    """
    played: set[str] = set()
    for schedule, plan in zip(run.played, run.plans, strict=True):
        kills = [entry for entry in schedule.faults if entry.fault_type is KillNode]
        kills_by_time = Counter(kill.at_s for kill in kills)
        if len(plan.nodes) > 1 and len(plan.nodes) in kills_by_time.values():
            played.add("all-kill")
        if any(kill.for_s < min(plan.dwell_s, plan.for_s) / 2 for kill in kills):
            played.add("kill-often")
    return sorted(played.intersection(run.added_kinds))


def opening_lines(test: str, document: Document) -> Iterator[str]:
    """Yield what limits the verdict, and the verdict."""
    errors, unfinished = document.get("cutheal_errors"), document.get("unfinished")
    if errors:
        yield f"cutheal itself failed in {pluralize(len(errors), 'run')}: {errors[0]}"
    if unfinished:
        yield f"{pluralize(unfinished, 'run')} did not finish within the time limit; the test may hang"
    if document.get("failed"):
        yield _failure_line(test, document)
        return
    unresolved = document.get("unresolved", ())
    yield f"{test}: {'inconclusive' if document['inconclusive'] else 'no failure'}"
    for reason in unresolved:
        yield f"  it failed on a reused or accelerated cluster: {reason}"
    if unresolved:
        yield "  too few runs on new clusters followed to rule out a bug; read its bundle, or search longer"


def _failure_line(test: str, document: Document) -> str:
    message = document.get("message") or document["reason"]
    if document.get("failed_without_faults"):
        return f"{test} fails without any fault too: {message}"
    if document.get("needs_faults"):
        return f"{test} fails only under faults: {message}"
    return f"{test} fails: {message}"


def fault_lines(schedules: Sequence[Schedule], starts: Sequence[Sequence[FaultStart]]) -> Iterator[str]:
    """Yield a line for each fault. One that names a role has the node, and the time at which it got one."""
    for schedule, block_starts in zip(schedules, starts, strict=True):
        resolved = {start.index: start for start in block_starts if start.roles}
        triggered = {start.index: start for start in block_starts if start.node}
        for index, entry in enumerate(schedule.faults):
            fault = entry.fault
            if isinstance(fault, AtLogLine):
                if index in triggered:
                    yield _triggered_line(fault, triggered[index], entry.end_s)
                continue
            start = resolved.get(index)
            at_s = entry.at_s if start is None else start.at_s
            nodes = "" if start is None else f", where {describe_assignment(start.roles)}"
            yield f"  {at_s:5.1f} s to {at_s + entry.for_s:.1f} s: {fault}{nodes}"


def _triggered_line(fault: AtLogLine, start: FaultStart, latest_end_s: float) -> str:
    end_s = latest_end_s if fault.lasts_s is None else min(latest_end_s, start.at_s + fault.lasts_s)
    description = f"{fault.action} {start.node} when it logged {fault.pattern!r}"
    return f"  {start.at_s:5.1f} s to {end_s:.1f} s: {description}"


def violation_lines(document: Document, age: ClusterAge | None) -> Iterator[str]:
    """Yield on which cluster a checker found a violation and, separately, whether it was reproduced."""
    if not document.get("violation"):
        return
    yield f"a checker found this consistency violation {age or 'on a new cluster'}"
    for kind, rate in document["repeats"].items():
        if rate["failed"]:
            yield f"  reproduced on {REPEATED_ON[kind]} in {rate['failed']} of {rate['runs']} runs"
        elif rate["runs"]:
            yield f"  not reproduced on {REPEATED_ON[kind]} (0 of {rate['runs']} runs)"
        else:
            yield f"  the runs on {REPEATED_ON[kind]} were inconclusive"
    if not document["repeats"]:
        yield "  the search ended before it could try to reproduce it"


def set_aside_causes(document: Document) -> list[Cause]:
    """Return the causes for which the search of a document set runs aside."""
    return msgspec.convert(document.get("set_aside", []), list[Cause])


def next_steps(document: Document, *, is_deterministic: bool) -> Iterator[str]:
    """Yield the commands that take the bundle of the failure."""
    if not document["bundle"]:
        return
    bundle = quote(document["bundle"])
    yield f"bundle: {bundle}"
    if is_deterministic:
        yield f"replay it deterministically: cutheal replay {bundle} --deterministic"
    else:
        yield f"how often it fails: cutheal replay {bundle}"
    if not document.get("failed_without_faults"):
        yield f"shrink it: cutheal minimize {bundle}"
