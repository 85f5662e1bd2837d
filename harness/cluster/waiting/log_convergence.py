"""Decides whether nodes agree on the data that a consensus log, such as Raft's, replicates.

Equal data is not enough: all followers may lack a write that a dead leader has acknowledged. So there must be
a leader, and every node must have applied that leader's whole log. A fault can make this impossible, and the
comparison then says what it has left out.
"""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.waiting.convergence import differing_keys
from cutheal.harness.faults.active import ActiveCut
from cutheal.harness.faults.cut import DEGRADING_KINDS, CutKind
from cutheal.harness.programs.protocol import LogView

RECOVERY_REAL_S = 1.0
"""How long a node may report a problem before it is left out. It takes a moment to notice a healed disk."""

STEADY_WRITES_REAL_S = 2.0
"""How long a wait looks for a pause in the writes. Nodes are read in turn, so they look equal only in one."""

WRITES_KEEP_ARRIVING = "writes kept arriving"

_PASSABLE_KINDS = DEGRADING_KINDS | {CutKind.SLICE, CutKind.SLOW_CLOSE, CutKind.LOSS, CutKind.HALF_OPEN}


class LogResult(NamedTuple):
    """The result of one comparison.

    Args:
        differences: What is worth waiting for.
        excuse: Why a correct system may still have these differences at the deadline, if it may.
        left_out: For the name of each node that was not compared, the reason.
    """

    differences: Collection[str] = ()
    excuse: str | None = None
    left_out: Mapping[str, str] = {}


class LogComparison:
    """Compares the nodes of one consensus group, at each poll of one wait."""

    def __init__(self) -> None:
        self._problem_since: dict[str, float] = {}
        self._first_end: int | None = None
        """The end of the leader's log when the wait first saw a leader."""
        self._last_end = 0
        self._writing_since: float | None = None

    def compare(self, logs: Mapping[str, LogView], cuts: Collection[ActiveCut]) -> LogResult:
        """Compare the running nodes, given by name, under the active cuts."""
        left_out = self._lasting_problems(logs)
        members = max(logs.values(), key=lambda log: log.applied_index).members
        leader = _leader_of(logs)
        if leader is None and any(_separates(cut, logs) for cut in cuts):
            return LogResult(left_out=dict.fromkeys(logs, "a cut is active, and there is no leader"))
        for name, log in logs.items():
            is_cut_off = leader is not None and any(_separates(cut, (leader, name)) for cut in cuts)
            if leader and is_cut_off and _differences({leader: logs[leader], name: log}, leader):
                left_out[name] = f"cut off from the leader {leader}"
        compared = {name: log for name, log in logs.items() if name not in left_out}
        voters = sum(log.member in members for log in compared.values())
        if voters <= len(members) // 2:
            reason = f"no quorum, with {voters} of {len(members)} members"
            return LogResult(left_out=dict.fromkeys(logs, reason) | left_out)
        if leader not in compared:
            leader = None
        previous_end = self._last_end
        excuse = self._excuse(compared, leader, is_whole=voters == len(members))
        differences = _differences(compared, leader)
        if self._have_writes_lasted(excuse) and self._last_end > previous_end and differences:
            # Every node has applied all that was written before the wait.
            return LogResult(left_out=dict.fromkeys(logs, WRITES_KEEP_ARRIVING) | left_out)
        if any(_is_between(cut, logs) for cut in cuts):
            excuse = "a cut is active"
        return LogResult(differences, excuse, left_out)

    def _have_writes_lasted(self, excuse: str | None) -> bool:
        if excuse != WRITES_KEEP_ARRIVING:
            self._writing_since = None
            return False
        if self._writing_since is None:
            self._writing_since = monotonic()
        return monotonic() - self._writing_since >= STEADY_WRITES_REAL_S

    def _lasting_problems(self, logs: Mapping[str, LogView]) -> dict[str, str]:
        now = monotonic()
        return {
            name: log.problem
            for name, log in logs.items()
            if log.problem and now - self._problem_since.setdefault(name, now) >= RECOVERY_REAL_S
        }

    def _excuse(self, logs: Mapping[str, LogView], leader: str | None, *, is_whole: bool) -> str | None:
        for name, log in logs.items():
            if log.problem:
                return f"{name}: {log.problem}"
        if leader is None:
            return None if is_whole and _differing_data(logs) else "no leader was elected in time"
        end = logs[leader].last_index
        if self._first_end is None:
            self._first_end = end
        applied = {log.applied_index for log in logs.values()}
        is_moving = end != self._last_end or applied != {end}
        self._last_end = end
        if is_moving and min(applied) > self._first_end:
            return WRITES_KEEP_ARRIVING
        return None


def _leader_of(logs: Mapping[str, LogView]) -> str | None:
    """Return the node that leads in the highest term. A deposed leader may not know of its successor yet."""
    term = max(log.term for log in logs.values())
    return next((name for name, log in logs.items() if log.is_leader and log.term == term), None)


def _differences(logs: Mapping[str, LogView], leader: str | None) -> list[str]:
    lines = _differing_data(logs)
    if leader is None:
        return [*lines, "there is no leader"]
    end = logs[leader].last_index
    return lines + [
        f"{name} has applied {log.applied_index} log entries, and the leader {leader} has {end}"
        for name, log in logs.items()
        if log.applied_index != end
    ]


def _differing_data(logs: Mapping[str, LogView]) -> list[str]:
    return differing_keys({name: log.data for name, log in logs.items()})


def _is_between(fault: ActiveCut, names: Collection[str]) -> bool:
    return any(source in names and target in names for source, target in fault.edges)


def _separates(fault: ActiveCut, names: Collection[str]) -> bool:
    """Return whether a cut lets nothing through between some two of these nodes."""
    is_total = fault.cut.kind not in _PASSABLE_KINDS and fault.cut.port is None and fault.selector is None
    return is_total and _is_between(fault, names)
