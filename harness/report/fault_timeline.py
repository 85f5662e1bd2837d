"""Finds the faults that were active at a given time, and describes them in a sentence.

Everything here is decided from `FaultFacts`. The name of a fault is only ever displayed.
"""

import sys
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from cutheal.harness.faults.cut import CutKind
from cutheal.harness.faults.description_parser import INHERITED_SUFFIX
from cutheal.harness.faults.facts import NO_NEW_VERSION, FaultFacts, FaultKind, process_facts
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.report.run_record import RunRecord, Span
from cutheal.output.excerpt import join_words

MAX_DESCRIBED = 3
"""How many faults a sentence describes. The rest are counted."""

BLOCKING_CUTS = (CutKind.BLACKHOLE, CutKind.DROP, CutKind.REFUSE, CutKind.RESET, CutKind.HOLD)
"""The kinds of cuts that let no message through."""

_PROCESS_PREDICATES: dict[str | None, str] = {
    ProcessState.CRASHED: "had crashed",
    ProcessState.TERMINATED: "had been terminated",
    ProcessState.REMOVED: "had been removed",
}


def with_downtimes(faults: Iterable[Span], record: RunRecord) -> list[Span]:
    """Return the faults plus a span for each time that a node was not running, sorted by start.

    That leaves out what cutheal itself has done to a node, and what had ended before the test began.
    """
    spans = list(faults)
    for node in record.nodes:
        for state in node.states:
            if state.what != ProcessState.RUNNING and not state.is_maintenance:
                facts = process_facts(node.name, state.what)
                name = f"{node.name} {state.label}{', and wiped' if state.is_wiped else ''}"
                span = Span(name, state.since_ns, state.until_ns, fault=facts, is_wiped=state.is_wiped)
                if state.since_ns < record.began_ns:
                    span = replace(span, what=name + INHERITED_SUFFIX, name=name, is_inherited=True)
                spans.append(span)
    return sorted(active_at(spans, record.began_ns, sys.maxsize), key=lambda span: span.since_ns)


def active_at(spans: Iterable[Span], since_ns: int, until_ns: int | None = None) -> list[Span]:
    """Return the faults that were active at one time, or at any time in a range.

    A fault that destroyed data counts as active forever after.
    """
    if until_ns is None:
        until_ns = since_ns
    begun = [span for span in spans if span.since_ns <= until_ns]
    return [
        span for span in begun if span.until_ns is None or span.until_ns >= since_ns or span.facts.loses_data
    ]


def faults_at_loss(spans: Iterable[Span], node: str, since_ns: int, until_ns: int) -> list[Span]:
    """Return the most likely cause of a lost write, together with the faults that were active with it.

    Args:
        spans: All faults.
        node: The node that acknowledged the write. Faults on other nodes are less likely causes.
        since_ns: The last time at which the write existed.
        until_ns: The time by which it was certainly lost.
    """
    candidates = [span for span in spans if _overlaps(span, since_ns, until_ns)]
    if not candidates:
        return []

    def likelihood(span: Span) -> tuple[bool, bool, bool]:
        facts = span.facts
        ends_process = facts.kind == FaultKind.PROCESS and facts.state != ProcessState.PAUSED
        return node in facts.endpoints, facts.loses_data, ends_process

    cause = max(candidates, key=likelihood)  # Among equally likely causes, this is the earliest.
    time_ns = max(cause.since_ns, since_ns)
    return [span for span in candidates if _overlaps(span, time_ns, time_ns)]


def _overlaps(span: Span, since_ns: int, until_ns: int) -> bool:
    return span.since_ns <= until_ns and (span.until_ns is None or span.until_ns >= since_ns)


def describe_faults(spans: Sequence[Span]) -> str:
    """Describe faults in one clause, such as "s2 was paused, and s3 was isolated". Empty for none."""
    # A power loss that destroyed data already implies that the node had no power.
    implied = {
        process_facts(node, ProcessState.POWERED_OFF)
        for span in spans
        if span.facts.loses_data
        for node in span.facts.nodes
    }
    clauses = list(dict.fromkeys(describe_fault(span) for span in spans if span.facts not in implied))
    omitted = len(clauses) - MAX_DESCRIBED
    if omitted > 0:
        verb = "fault was" if omitted == 1 else "faults were"
        clauses[MAX_DESCRIBED:] = [f"{omitted} more {verb} active"]
    return ", and ".join(clauses)


def describe_fault(span: Span, it: str | None = None) -> str:
    """Describe one fault. If the sentence is about the node named by `it`, its subject is "it"."""
    if outage := _outage(span.facts):
        node, predicate = outage
        clause = f"{'it' if node == it else node} {predicate}{' and wiped' if span.is_wiped else ''}"
    else:
        plain = span.label if span.until_ns == span.since_ns else f"{span.label} was active"
        clause = _describe_cut(span.facts) or _describe_machine_fault(span.facts) or plain
    return clause + INHERITED_SUFFIX if span.is_inherited else clause


def describe_upgrades(spans: Iterable[Span], until_ns: int) -> str | None:
    """Describe the upgrades up to a time, such as "s1 and s2 had been upgraded to etcd 3.5"."""
    latest_change = {
        span.facts.nodes[0]: _describe_upgrade(span.facts)
        for span in spans
        if span.facts.kind == FaultKind.UPGRADE and span.facts.nodes and span.since_ns <= until_ns
    }
    clauses = []
    for change in dict.fromkeys(latest_change.values()):
        nodes = sorted(node for node in latest_change if latest_change[node] == change)
        clauses.append(f"{join_words(nodes)} had been {change}")
    return ", and ".join(clauses) or None


def _describe_upgrade(facts: FaultFacts) -> str:
    verb = "restarted with" if facts.state == NO_NEW_VERSION else "upgraded to"
    return f"{verb} {facts.detail}"


def describe_end(span: Span) -> str:
    """Describe the end of a fault, such as "s2 resumed"."""
    match span.facts:
        case FaultFacts(kind=FaultKind.PROCESS, nodes=[node], state=ProcessState.PAUSED):
            return f"{node} resumed"
        case FaultFacts(kind=FaultKind.PROCESS, nodes=[node]):
            return f"{node} restarted{' empty' if span.is_wiped else ''}"
        case _:
            return f"healed: {span.label}"


def makes_unavailable(span: Span, node: str) -> bool:
    """Return whether a fault keeps exactly this node from taking part in the cluster."""
    outage = _outage(span.facts)
    return outage is not None and outage[0] == node


def _outage(facts: FaultFacts) -> tuple[str, str] | None:
    """Return the node and a predicate such as "was paused", if the fault takes out a single node."""
    match facts:
        case FaultFacts(kind=FaultKind.PROCESS, nodes=[node]):
            return node, _PROCESS_PREDICATES.get(facts.state, f"was {facts.state}")
        case FaultFacts(kind=FaultKind.ISOLATION, nodes=[node]) if facts.cut in BLOCKING_CUTS:
            return node, "was isolated"
        case FaultFacts(kind=FaultKind.PARTITION, sides=[_, _]) if facts.cut in BLOCKING_CUTS:
            minority, majority = sorted(facts.sides, key=len)
            if len(minority) == 1:
                return minority[0], f"was partitioned from {join_words(majority)}"
            return None
        case _:
            return None


def _describe_cut(facts: FaultFacts) -> str | None:
    if facts.kind == FaultKind.LINK and facts.detail:
        return f"the link to {facts.link} was cut with {facts.detail}"
    if facts.cut not in BLOCKING_CUTS:
        return None
    match facts:
        case FaultFacts(kind=FaultKind.PARTITION, sides=[_, _]):
            minority, majority = sorted(facts.sides, key=len)
            return f"{join_words(minority)} were partitioned from {join_words(majority)}"
        case FaultFacts(kind=FaultKind.ONE_WAY, nodes=[source, target]):
            return f"{target} received nothing from {source}"
        case FaultFacts(kind=FaultKind.LINK):
            return f"the link to {facts.link} was cut"
        case _:
            return None


def _describe_machine_fault(facts: FaultFacts) -> str | None:
    if len(facts.nodes) != 1:
        return None
    (node,) = facts.nodes
    disk_states: dict[str | None, str] = {"slow": f"{facts.detail} slower", "fsync": "failing fsync"}
    clauses: dict[str, str] = {
        FaultKind.POWER_LOSS: f"{node} lost power: {facts.detail}",
        FaultKind.DISK: f"the disk of {node} was {disk_states.get(facts.state, facts.state)}",
        FaultKind.CORRUPTION: f"the disk of {node} was corrupted at {facts.detail}",
        FaultKind.TRUNCATION: f"files on the disk of {node} were truncated at {facts.detail}",
        FaultKind.UPGRADE: f"{node} was {_describe_upgrade(facts)}",
        FaultKind.CLOCK: f"the clock of {node} was skewed by {facts.detail}",
    }
    return clauses.get(facts.kind)
