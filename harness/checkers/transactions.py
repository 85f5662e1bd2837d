"""Checks the isolation of transactions with Elle's method (Kingsbury and Alvaro, 2020).

Anomalies have the names that Adya (1999) gave them. The checker looks for:

1. Anomalies that reads show directly: values that were never written, aborted reads (G1a), intermediate reads
   (G1b), and lists whose elements appear in incompatible orders.
2. Lost updates: two transactions read the same version, and both overwrite it.
3. Cycles in the dependency graph. A cycle is named after the smallest set of edge kinds that forms it.

Every finding holds for all orders in which the transactions can have taken effect.
"""

from array import array
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from itertools import chain, pairwise
from typing import NamedTuple

from cutheal.harness.checkers.cycles import short_cycles, strongly_connected_components
from cutheal.harness.checkers.dependencies import Edge, EdgeKind, key_dependencies, realtime_dependencies
from cutheal.harness.checkers.formatting import format_value, format_values
from cutheal.harness.checkers.operation import ABSENT, Operation, Value
from cutheal.harness.checkers.transaction_steps import (
    READ,
    WRITE,
    KeyHistory,
    Step,
    Transaction,
    TransactionHistory,
)
from cutheal.harness.checkers.verdict import Anomaly, Conclusion, Finding, conclude


class Isolation(IntEnum):
    """Isolation levels, from weakest to strongest."""

    READ_COMMITTED = 1
    SNAPSHOT = 2
    SERIALIZABLE = 3
    STRICT = 4


ISOLATIONS = {
    "read-committed": Isolation.READ_COMMITTED,
    "snapshot-isolation": Isolation.SNAPSHOT,
    "serializable": Isolation.SERIALIZABLE,
    "strict-serializable": Isolation.STRICT,
}
"""The isolation levels by their `--model` names."""

CYCLE_NAMES = {
    Anomaly.G0: "G0, dirty write",
    Anomaly.G1C: "G1c, circular information flow",
    Anomaly.G_SINGLE: "G-single, read skew",
    Anomaly.G_NONADJACENT: "G-nonadjacent, read skew",
    Anomaly.G2_ITEM: "G2-item, write skew",
}

MAX_EVIDENCE = 10

Graph = dict[int, dict[int, list[Edge]]]
"""`graph[a][b]` has the edges from transaction number a to transaction number b, at most one of each kind."""


class _CycleRule(NamedTuple):
    """A kind of cycle, the weakest level that forbids it, and the edges of which it may consist."""

    anomaly: Anomaly
    forbidden_from: Isolation
    edge_kinds: frozenset[EdgeKind]
    allows_adjacent_rw: bool = True


_DATA_EDGES = frozenset({EdgeKind.WW, EdgeKind.WR, EdgeKind.RW})
_CYCLE_RULES = (
    _CycleRule(Anomaly.G0, Isolation.READ_COMMITTED, frozenset({EdgeKind.WW})),
    _CycleRule(Anomaly.G1C, Isolation.READ_COMMITTED, frozenset({EdgeKind.WW, EdgeKind.WR})),
    # Snapshot isolation permits a cycle only if it has two adjacent rw edges (Fekete et al., 2005).
    _CycleRule(Anomaly.G_SINGLE, Isolation.SNAPSHOT, _DATA_EDGES, allows_adjacent_rw=False),
    _CycleRule(Anomaly.G2_ITEM, Isolation.SERIALIZABLE, _DATA_EDGES),
)


def check_transactions(operations: Iterable[Operation], isolation: str = "serializable") -> Conclusion:
    """Check that transactions on lists and registers satisfy an isolation level.

    Example:
        require(check_transactions(history.operations, "snapshot-isolation"))

    Args:
        operations: `txn`, whose value is a list of steps: `["append", "x", 5]`, `["w", "x", 5]` or
            `["r", "x", null]`. A read returns the whole list, or the value of the register. Each value may be
            written only once to a key.
        isolation: "read-committed", "snapshot-isolation", "serializable" or "strict-serializable".

    Raises:
        BadOperation: An operation is not a transaction, or a value was written twice.
        ValueError: The isolation level is unknown.
    """
    if isolation not in ISOLATIONS:
        raise ValueError(f"isolation: expected one of {', '.join(ISOLATIONS)}, got {isolation!r}")
    level = ISOLATIONS[isolation]
    is_strict = level >= Isolation.STRICT
    history = TransactionHistory(operations)

    illegal_reads: list[Finding] = []
    incompatible_orders: list[Finding] = []
    lost_updates: list[Finding] = []
    # The reasons for the edges would take most of the memory, so `_cycles` derives the few that it needs.
    successors = [array("I") for _ in range(len(history))]
    for of_key in history.by_key():
        committed = of_key.committed
        for transaction in committed:
            illegal_reads += _read_anomalies(transaction, of_key, level)
        incompatible_orders += _incompatible_order(committed)
        if level >= Isolation.SNAPSHOT:
            lost_updates += _lost_updates(of_key.key, committed)
        for source, target, _ in key_dependencies(of_key, realtime=is_strict):
            successors[source].append(target)
    if is_strict:
        for source, target, _ in realtime_dependencies(history.operations()):
            successors[source].append(target)

    illegal_reads.sort(key=lambda finding: finding.operations[-1].invoked)
    findings = [*illegal_reads, *incompatible_orders, *lost_updates]
    # A cycle among transactions that are already reported is most likely the same bug again.
    reported = {operation for finding in findings for operation in finding.operations}
    findings += (
        cycle for cycle in _cycles(history, successors, level) if not reported.issuperset(cycle.operations)
    )
    reason = None if history.has_reads else "no committed transaction read anything"
    return conclude(history.committed, findings, reason)


def _finding(kind: Anomaly, key: Value, what: str, *transactions: Transaction) -> Finding:
    operations = tuple(transaction.operation for transaction in transactions)
    return Finding(kind=kind, key=key, what=what, operations=operations)


# ---- anomalies that reads show directly ----


def _read_anomalies(transaction: Transaction, history: KeyHistory, level: Isolation) -> Iterator[Finding]:
    """Yield the anomalies in the reads of one transaction that do not depend on any other reads."""
    for index, step in enumerate(transaction.steps):
        if step.f != READ:
            continue
        if what := _internal_inconsistency(step, transaction.steps[:index], level):
            yield _finding(Anomaly.INTERNAL, step.key, what, transaction)
        written_later = {later.value for later in transaction.steps[index:] if later.f != READ}
        if premature := [value for value in step.elements if value in written_later]:
            what = f"read before the same transaction wrote it: {format_values(premature)}"
            yield _finding(Anomaly.FUTURE_READ, step.key, what, transaction)
        yield from _illegal_values(transaction, step, history)


def _internal_inconsistency(read: Step, earlier_steps: Sequence[Step], level: Isolation) -> str | None:
    """Describe how a read contradicts the earlier steps of its own transaction, if it does."""
    expected: tuple[Value, ...] = ()
    is_exact = False  # Otherwise `expected` is only a suffix of the list.
    for step in earlier_steps:
        if step.f == WRITE:
            expected, is_exact = (step.value,), True
        elif step.f != READ:
            expected = (*expected, step.value)
        elif level >= Isolation.SNAPSHOT:  # At weaker levels, reads need not be repeatable.
            expected, is_exact = step.elements, True
    actual = read.elements
    if not is_exact:
        actual = actual[len(actual) - len(expected) :]
    if actual == expected:
        return None
    mismatch = f"expected {format_values(expected)}, read {format_value(read.value)}"
    return f"a transaction contradicts itself: {mismatch}"


def _illegal_values(reader: Transaction, read: Step, history: KeyHistory) -> Iterator[Finding]:
    """Yield findings for values in a read that are aborted, invented, duplicated or intermediate."""
    key, values = read.key, read.elements
    for value in values:
        if value in history.writers:
            continue
        if aborted := history.aborted_writers.get(value):
            yield _finding(Anomaly.G1A, key, f"G1a, aborted read: {format_value(value)}", aborted, reader)
        else:
            yield _finding(Anomaly.UNEXPECTED, key, f"read but never written: {format_value(value)}", reader)
    if len(set(values)) < len(values):
        duplicates = [value for value, count in Counter(values).items() if count > 1]
        yield _finding(Anomaly.DUPLICATE, key, f"duplicated: {format_values(duplicates)}", reader)

    writer = history.writers.get(values[-1]) if values else None
    if writer is not None and writer is not reader:
        final_value = [step.value for step in writer.writes()][-1]
        if final_value != values[-1]:
            what = (
                f"G1b, intermediate read: {format_value(values[-1])}, "
                f"whose transaction went on to write {format_value(final_value)}"
            )
            yield _finding(Anomaly.G1B, key, what, writer, reader)


def _incompatible_order(committed: Iterable[Transaction]) -> Iterator[Finding]:
    """Yield a finding if a list has a read that is not a prefix of its longest read."""
    list_reads = [
        (transaction, step)
        for transaction in committed
        for step in transaction.steps
        if step.f == READ and type(step.value) is tuple
    ]
    list_reads.sort(key=lambda pair: -len(pair[1].elements))
    for reader, step in list_reads[1:]:
        longest_reader, longest = list_reads[0]
        values, order = step.elements, longest.elements
        if order[: len(values)] != values:
            index = next(index for index, value in enumerate(values) if order[index] != value)
            what = (
                f"incompatible order: reads found both {format_value(values[index])} and "
                f"{format_value(order[index])} at index {index}"
            )
            yield _finding(Anomaly.INCOMPATIBLE_ORDER, step.key, what, reader, longest_reader)
            return


def _lost_updates(key: Value, committed: Iterable[Transaction]) -> Iterator[Finding]:
    """Yield a finding for each version that several transactions read and then overwrote."""
    overwriters: dict[Value, list[Transaction]] = defaultdict(list)
    for transaction in committed:
        if transaction.steps[0].f == READ and any(transaction.writes()):
            overwriters[transaction.steps[0].value].append(transaction)
    for version, rivals in overwriters.items():
        if len(rivals) > 1:
            what = f"lost update: {len(rivals)} transactions read {format_value(version)} and then wrote"
            yield _finding(Anomaly.LOST_UPDATE, key, what, *rivals[:MAX_EVIDENCE])


# ---- cycles ----


def _cycles(
    history: TransactionHistory, successors: Sequence[Iterable[int]], level: Isolation
) -> Iterator[Finding]:
    """Yield disjoint forbidden cycles, those with the fewest kinds of edges first."""
    is_strict = level >= Isolation.STRICT
    # Most edges lead to later transactions, so a search that starts with the last one stays shallow.
    components = strongly_connected_components(reversed(range(len(history))), successors.__getitem__)
    candidates = sorted(chain.from_iterable(components))
    if not candidates:
        return
    graph = _graph_among(frozenset(candidates), history, realtime=is_strict)

    rules = [rule for rule in _CYCLE_RULES if level >= rule.forbidden_from]
    if is_strict:
        rules += [rule._replace(edge_kinds=rule.edge_kinds | {EdgeKind.REALTIME}) for rule in rules]
    reported: set[int] = set()
    for rule in rules:
        for cycle in _matching_cycles(graph, candidates, rule):
            if reported.isdisjoint(cycle):
                reported.update(cycle)
                yield _cycle_finding(history, cycle, graph, rule)


def _graph_among(numbers: frozenset[int], history: TransactionHistory, *, realtime: bool) -> Graph:
    """Return the edges between these transactions, with their reasons."""
    of_keys = (key_dependencies(of_key, realtime=realtime) for of_key in history.by_key(numbers))
    in_real_time = realtime_dependencies(history.operations() if realtime else ())
    graph: Graph = defaultdict(dict)
    for source, target, edge in chain(chain.from_iterable(of_keys), in_real_time):
        if source in numbers and target in numbers:
            edges = graph[source].setdefault(target, [])
            if all(existing.kind is not edge.kind for existing in edges):
                edges.append(edge)
    return graph


def _matching_cycles(graph: Graph, nodes: Iterable[int], rule: _CycleRule) -> Iterator[list[int]]:
    """Yield cycles that consist of the rule's kinds of edges.

    To exclude adjacent rw edges, the search runs on a graph with two copies of each node. Copy 2n + 1 stands
    for node n when it was reached through an rw edge, and has no outgoing rw edges. Copy 2n has all edges.
    """

    def successors(copy: int) -> Iterator[int]:
        node, reached_by_rw = divmod(copy, 2)
        for target, edges in graph.get(node, {}).items():
            kinds = {edge.kind for edge in edges} & rule.edge_kinds
            if not kinds:
                continue
            if rule.allows_adjacent_rw or kinds != {EdgeKind.RW}:
                yield 2 * target
            elif not reached_by_rw:
                yield 2 * target + 1

    for cycle in short_cycles([2 * node for node in nodes], successors):
        yield [copy // 2 for copy in cycle]


def _cycle_finding(
    history: TransactionHistory, cycle: Sequence[int], graph: Graph, rule: _CycleRule
) -> Finding:
    descriptions = []
    rw_count = 0
    for number, (source, target) in enumerate(pairwise([*cycle, cycle[0]]), start=1):
        edges = [edge for edge in graph[source][target] if edge.kind in rule.edge_kinds]
        edge = min(edges, key=lambda edge: edge.kind)
        rw_count += edge.kind is EdgeKind.RW
        descriptions.append(edge.describe(f"T{number}", f"T{number % len(cycle) + 1}"))
    kind = Anomaly.G_NONADJACENT if rule.anomaly is Anomaly.G_SINGLE and rw_count > 1 else rule.anomaly
    return Finding(
        kind=kind,
        key=ABSENT,
        what=f"{CYCLE_NAMES[kind]}: {'; '.join(descriptions)}",
        operations=tuple(map(history.operation, cycle)),
        is_cycle=True,
    )
