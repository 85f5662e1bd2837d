"""Chooses those of a system's own explanations for lost changes that fit what has happened in a check."""

from collections.abc import Iterable, Mapping

from cutheal.harness.checkers import Anomaly, Finding
from cutheal.harness.checkers.eventual.excuses import exits_of
from cutheal.harness.checkers.history import History
from cutheal.harness.faults.facts import FaultKind


def is_loss(finding: Finding) -> bool:
    """Return whether a finding is that of an acknowledged write or delete which has been undone."""
    return finding.kind in (Anomaly.LOST, Anomaly.SOME_LOST, Anomaly.RESURRECTED)


def explain_losses(
    known_losses: Mapping[str, str], findings: Iterable[Finding], history: History, *, has_failed_over: bool
) -> list[str]:
    """Return the entries of `ReplicatedStore.known_losses` for the events of a history that shows a loss."""
    if not any(map(is_loss, findings)):
        return []
    wipe_times_ns = {wipe.time_ns for wipe in history.wipes}
    has_happened = {
        "failover": has_failed_over,
        "restart": any(time_ns not in wipe_times_ns for time_ns, _ in exits_of(history)),
        "wipe": bool(wipe_times_ns),
        "power_loss": any(fault.facts.kind == FaultKind.POWER_LOSS for fault in history.faults),
    }
    return list(dict.fromkeys(text for event, text in known_losses.items() if has_happened.get(event)))
