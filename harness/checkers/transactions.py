"""Are transactions as isolated as promised? Names the anomaly, and who had to come before whom.

By Elle's method (Kingsbury and Alvaro, 2020) and the names of Adya (1999):

1. What one read shows by itself: values that nobody wrote, or that were refused (G1a) or replaced in the same
   transaction (G1b), and lists whose elements have changed places.
2. Two that have both read the same and both replaced it: a lost update.
3. Circles in the graph of dependencies. What they are called depends on the plainest kind that suffices.

Invariant: a finding holds for every order in which the transactions can have taken effect.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum

from cutheal.harness.checkers import dependencies
from cutheal.harness.checkers.dependencies import READ, DependencyKind, Reason, Step, Transaction, Writers
from cutheal.harness.checkers.explain import in_words, listed
from cutheal.harness.checkers.operation import ABSENT, Operation, Value
from cutheal.harness.checkers.verdict import Conclusion, Finding, concluded


class Isolation(IntEnum):
    """What a database promises, the weakest first."""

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
"""By the names that `cutheal check --model` knows."""

After = dict[int, dict[int, list[Reason]]]
"""Who comes after each transaction, and why."""
Kinds = frozenset[DependencyKind]

_WRITES = frozenset({DependencyKind.WROTE_BEFORE})
_INFORMATION = _WRITES | {DependencyKind.READ_BY}
_ALL = _INFORMATION | {DependencyKind.READ_BEFORE}

CIRCLES = (
    ("G0, a dirty write", Isolation.READ_COMMITTED, _WRITES, True),
    ("G1c, each has seen the other", Isolation.READ_COMMITTED, _INFORMATION, True),
    ("G-single, read skew", Isolation.SNAPSHOT, _ALL, False),
    ("G2-item, write skew", Isolation.SERIALIZABLE, _ALL, True),
)
"""What a circle is called, who forbids it, which kinds it has, and whether a read that was replaced may lead
to another such read: under snapshot isolation only then is there a circle (Fekete and others, 2005)."""


def check_transactions(operations: Iterable[Operation], isolation: str = "serializable") -> Conclusion:
    """Tell whether transactions on lists and registers are isolated as promised.

        require(check_transactions(history.operations, "snapshot-isolation"))

    Args:
        operations: `txn`, whose value is a list of steps: `["append", "x", 5]`, `["w", "x", 5]` and
            `["r", "x", null]`, which returns the whole list or the value. No value is written twice to a key.
        isolation: "read-committed", "snapshot-isolation", "serializable" or "strict-serializable".

    Raises:
        BadOperation: something is no transaction, or a value was written twice.
        ValueError: nobody knows such an isolation.

    """
    if isolation not in ISOLATIONS:
        raise ValueError(f"isolation: expected one of {', '.join(ISOLATIONS)}, got {isolation!r}")
    promised = ISOLATIONS[isolation]
    transactions = dependencies.transactions_of(operations)
    writers = dependencies.writers_of(transactions)
    known = [one for one in transactions if one.is_known]
    findings = [found for one in known for found in _seen_by(one, writers, promised)]
    findings += _changed_places(known)
    if promised >= Isolation.SNAPSHOT:
        findings += _lost_updates(known)
    blamed = {one for found in findings for one in found.operations}
    circles = _circles(transactions, writers, promised)
    findings += (found for found in circles if not blamed.issuperset(found.operations))
    reads = sum(step.f == READ for one in known for step in one.steps)
    return concluded(len(known), findings, "" if reads else "nobody read anything")


def _seen_by(one: Transaction, writers: Writers, promised: Isolation) -> Iterator[Finding]:
    """Yield what is wrong with the reads of one transaction, whatever others have read."""
    for place, step in enumerate(one.steps):
        if step.f == READ:
            if what := _disagreement(step, one.steps[:place], promised):
                yield Finding(key=step.key, what=what, operations=(one.operation,))
            yield from _too_early(one, step, one.steps[place:])
            yield from _origins(one, step, writers)


def _disagreement(read: Step, before: Sequence[Step], promised: Isolation) -> str:
    """Return how a read contradicts what the same transaction has done; "" where it does not."""
    expected: tuple[Value, ...] = ()
    is_whole = False
    for step in before:
        if step.key != read.key:
            continue
        if step.f == dependencies.WRITE:
            expected, is_whole = (step.value,), True
        elif step.f != READ:
            expected = (*expected, step.value)
        elif promised >= Isolation.SNAPSHOT:  # else others may write in between
            expected, is_whole = _values(step), True
    found = _values(read)
    if found == expected if is_whole else found[len(found) - len(expected) :] == expected:
        return ""
    return f"a transaction disagrees with itself: expected {listed(expected)}, read {in_words(read.value)}"


def _values(step: Step) -> tuple[Value, ...]:
    if isinstance(step.value, tuple):
        return step.value
    return () if step.value is None else (step.value,)


def _too_early(one: Transaction, read: Step, later: Sequence[Step]) -> Iterator[Finding]:
    """Yield a finding for what a read has seen that the same transaction writes only after it."""
    own = {step.value for step in later if step.f != READ and step.key == read.key}
    if early := [value for value in _values(read) if value in own]:
        what = f"read before the same transaction wrote it: {listed(early)}"
        yield Finding(key=read.key, what=what, operations=(one.operation,))


def _origins(one: Transaction, read: Step, writers: Writers) -> Iterator[Finding]:
    """Yield what a read has seen that it should not: strange, refused, replaced or doubled values."""
    values = _values(read)
    for value in values:
        place = (read.key, value)
        if place in writers.committed:
            continue
        if refused := writers.refused.get(place):
            what = f"G1a, read though it was refused: {in_words(value)}"
            yield Finding(key=read.key, what=what, operations=(refused.operation, one.operation))
        else:
            what = f"read though nobody wrote it: {in_words(value)}"
            yield Finding(key=read.key, what=what, operations=(one.operation,))
    twice = [value for value, times in Counter(values).items() if times > 1]
    if twice:
        yield Finding(key=read.key, what=f"there twice: {listed(twice)}", operations=(one.operation,))
    writer = writers.committed.get((read.key, values[-1])) if values else None
    if writer is not None and writer is not one:
        final = [step.value for step in writer.writes() if step.key == read.key][-1]
        if final != values[-1]:
            what = (
                f"G1b, read in the middle of a transaction: {in_words(values[-1])}, before {in_words(final)}"
            )
            yield Finding(key=read.key, what=what, operations=(writer.operation, one.operation))


def _changed_places(known: Iterable[Transaction]) -> Iterator[Finding]:
    """Yield lists of which one read is not the beginning of the longest."""
    longest: dict[Value, tuple[Transaction, tuple[Value, ...]]] = {}
    reads = [
        (one, step) for one in known for step in one.steps if step.f == READ and type(step.value) is tuple
    ]
    reads.sort(key=lambda pair: -len(_values(pair[1])))
    told = set()
    for one, step in reads:
        values = _values(step)
        other, order = longest.setdefault(step.key, (one, values))
        if order[: len(values)] != values and step.key not in told:
            told.add(step.key)
            place = next(place for place, value in enumerate(values) if order[place] != value)
            what = (
                f"no order of its elements explains all reads: {in_words(values[place])} and "
                f"{in_words(order[place])} both stand at place {place}"
            )
            yield Finding(key=step.key, what=what, operations=(one.operation, other.operation))


def _lost_updates(known: Iterable[Transaction]) -> Iterator[Finding]:
    """Yield those who replaced the same value, each having read it."""
    replaced: dict[tuple[Value, Value], list[Transaction]] = defaultdict(list)
    for one in known:
        for key in dict.fromkeys(step.key for step in one.writes()):
            for seen in list(one.read_before_writing(key))[:1]:
                replaced[key, seen].append(one)
    for (key, seen), those in replaced.items():
        if len(those) > 1:
            what = f"lost update: {len(those)} transactions have read {in_words(seen)} and written"
            yield Finding(key=key, what=what, operations=tuple(one.operation for one in those[:10]))


def _circles(transactions: Sequence[Transaction], writers: Writers, promised: Isolation) -> Iterator[Finding]:
    """Yield a finding for each knot of transactions that have no order, by its plainest circle."""
    strict = promised >= Isolation.STRICT
    after = dependencies.Dependencies(transactions, writers, in_real_time=strict).after
    tied = [
        node for part in dependencies.knots(list(after), lambda node: after.get(node, ())) for node in part
    ]
    told: set[int] = set()
    for in_time in (False, True) if strict else (False,):
        for name, forbidden_by, kinds, may_follow in CIRCLES:
            if promised < forbidden_by:
                continue
            allowed = kinds | {DependencyKind.ENDED_BEFORE} if in_time else kinds
            for circle in _circles_of(after, tied, allowed, may_follow=may_follow):
                if told.isdisjoint(circle):
                    told.update(circle)
                    yield _circle_found(name, [transactions[node] for node in circle], after, allowed)


def _circles_of(after: After, nodes: Iterable[int], kinds: Kinds, *, may_follow: bool) -> Iterator[list[int]]:
    """Yield circles of these kinds.

    Where a replaced read may not lead to another one, a node is there twice: an odd number says that it was
    reached by such a read, and only other reasons lead on from there.
    """

    def successors(place: int) -> Iterator[int]:
        node, by_read = divmod(place, 2)
        for other, reasons in after.get(node, {}).items():
            found = {reason.kind for reason in reasons} & kinds
            if (may_follow and found) or found - {DependencyKind.READ_BEFORE}:
                yield 2 * other
            elif found and not by_read:
                yield 2 * other + 1

    for circle in dependencies.circles([2 * node for node in nodes], successors):
        yield [place // 2 for place in circle]


def _circle_found(name: str, circle: Sequence[Transaction], after: After, kinds: Kinds) -> Finding:
    reasons, skews = [], 0
    for place, (first, second) in enumerate(zip(circle, [*circle[1:], circle[0]], strict=True), start=1):
        every = [one for one in after[first.number][second.number] if one.kind in kinds]
        reason = min(every, key=lambda one: one.kind)
        skews += reason.kind is DependencyKind.READ_BEFORE
        reasons.append(reason.in_words(f"T{place}", f"T{place % len(circle) + 1}"))
    if skews > 1:
        name = name.replace("G-single", "G-nonadjacent")
    return Finding(
        key=ABSENT,
        what=f"{name}: {'; '.join(reasons)}",
        operations=tuple(one.operation for one in circle),
        is_circle=True,
    )
