"""Is everything that was acknowledged still there at the end, unless something newer took its place?

Weaker than linearizability and simpler to believe: it asks only the last read of each key. (A set is judged
with a key for each element.) Invariant: a write is called lost only if the value at the end is certainly
older: whatever wrote it had ended before the lost one began, or nobody wrote it at all.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from cutheal.harness.checkers.explain import explained_loss, listed, on_a_line, told
from cutheal.harness.checkers.models import cas_objection, written
from cutheal.harness.checkers.operation import ABSENT, BadOperation, Operation, Outcome, Value
from cutheal.harness.checkers.verdict import Conclusion, Finding, Verdict, by_key, concluded, succeeded
from cutheal.harness.excerpt import counted

WRITES = ("write", "cas", "delete")


@dataclass(frozen=True, slots=True, kw_only=True)
class LostWrite:
    """A write that was acknowledged and is not there.

        for lost in check_acknowledged(history.operations).lost:
            print(lost.write.value, lost.found)

    Args:
        write: the newest of its key that must have been seen; a delete is one too.
        read: the read at the end.
        found: what it returned.
        instead: the older operation that wrote it; None: none did.

    """

    write: Operation
    read: Operation
    found: Value
    instead: Operation | None


@dataclass(frozen=True, slots=True, kw_only=True)
class LostJudgement:
    """What was found; as a text it says what is lost.

        require(check_acknowledged(history.operations))

    Args:
        verdict: whether nothing is lost; unknown where a key was not read at the end, or nothing was
            acknowledged.
        acknowledged: how many writes were.
        lost: those that are.
        unread: keys with acknowledged writes and no read after the last of them.

    """

    verdict: Verdict
    acknowledged: int
    lost: tuple[LostWrite, ...] = ()
    unread: tuple[Value, ...] = ()

    def __repr__(self) -> str:
        size = f"{counted(self.acknowledged, 'write')} acknowledged"
        said = f"nobody read {listed(self.unread)} at the end" if self.unread else size
        return on_a_line(self.verdict, map(explained_loss, self.lost) if self.lost else [said])

    def __str__(self) -> str:
        return "\n".join(told(self.lost, explained_loss)) or repr(self)


def check_acknowledged(operations: Iterable[Operation]) -> LostJudgement:
    """Judge the history of a register or a map: `read`, `write`, `cas` and `delete`.

    Args:
        operations: in any order.

    Raises:
        BadOperation: an operation is none of these.

    """
    lost, unread, count = [], [], 0
    for key, part in by_key(operations, other="write cas delete read").items():
        for one in part:
            if objection := cas_objection(one):
                raise BadOperation(f"process {one.process}: {objection}")
        acknowledged, reads = succeeded(part, *WRITES), succeeded(part, "read")
        if not acknowledged:
            continue
        count += len(acknowledged)
        if not reads or not all(one.ended_before(reads[-1]) for one in acknowledged):
            unread.append(key)
        elif found := _lost(part, acknowledged, reads[-1]):
            lost.append(found)
    return LostJudgement(
        verdict=Verdict.NO if lost else Verdict.UNKNOWN if unread or not count else Verdict.YES,
        acknowledged=count,
        lost=tuple(lost),
        unread=tuple(unread),
    )


def _lost(part: Sequence[Operation], acknowledged: Sequence[Operation], read: Operation) -> LostWrite | None:
    """Return what is lost, if the value read is older than something acknowledged."""
    possible = [one for one in part if one.f in WRITES and one.outcome is not Outcome.FAIL]
    writers = [one for one in possible if written(one) == read.result]
    newer = acknowledged  # in the end: those that came after the last writer
    for writer in writers:
        newer = [one for one in acknowledged if writer.ended_before(one)]
        if not newer:
            return None
    write = max(newer, key=lambda one: one.returned or 0)
    return LostWrite(write=write, read=read, found=read.result, instead=writers[-1] if writers else None)


SHOWN_MAX = 3


def check_availability(
    operations: Iterable[Operation],
    sides: Sequence[Collection[str]],
    *,
    since_ns: int,
    until_ns: int | None = None,
    at_least: float = 1.0,
) -> Conclusion:
    """Tell whether each side answered its clients; `figures` has the answered part of each side, of 1.

        fault = history.faults[0]
        minority = check_availability(
            history.operations, [{"s1"}], since_ns=fault.since_ns, until_ns=fault.until_ns, at_least=0.9
        )
        print(minority.figures)  # {'s1': 0.25}

    Args:
        operations: that say which node was asked.
        sides: names of nodes.
        since_ns: when the cut was in force; CLOCK_MONOTONIC, as in the history.
        until_ns: when it ended; None: it did not.
        at_least: the part of the operations that has to succeed on each side.

    """
    asked = [
        one
        for one in operations
        if one.invoked_ns >= since_ns and (until_ns is None or one.invoked_ns < until_ns)
    ]
    findings, figures, silent = [], {}, []
    for side in sides:
        name = ", ".join(sorted(side))
        here = [one for one in asked if one.node in side]
        if not here:
            silent.append(name)
            continue
        failed = [one for one in here if one.outcome is not Outcome.OK]
        figures[name] = 1 - len(failed) / len(here)
        if figures[name] < at_least:
            what = f"{len(here) - len(failed)} of {len(here)} answered at {name}"
            findings.append(Finding(key=ABSENT, what=what, operations=tuple(failed[:SHOWN_MAX])))
    judged = sum(any(one.node in side for side in sides) for one in asked)
    return concluded(judged, findings, f"nobody asked {' or '.join(silent)}" if silent else "", figures)
