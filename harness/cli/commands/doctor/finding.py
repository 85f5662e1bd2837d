"""The result of one check of `cutheal doctor`."""

from enum import StrEnum
from typing import NamedTuple

from cutheal.harness.machine.platforms import why_linux_is_needed


class FindingState(StrEnum):
    """The severity of a finding."""

    OK = "ok"
    ABSENT = "absent"
    WARNING = "warning"
    PROBLEM = "problem"


class MachineFinding(NamedTuple):
    """The result of one check.

    Attributes:
        name: What was checked.
        seen: What the check observed.
        state: A problem prevents clusters from running or makes test results unreliable. A warning does not.
            An optional part is absent if the machine lacks what it needs.
        advice: How to fix it. This is empty if there is nothing to fix.
    """

    name: str
    seen: str
    state: FindingState = FindingState.OK
    advice: str = ""


def warning(name: str, seen: str, advice: str) -> MachineFinding:
    """Return a finding that does not prevent clusters from running."""
    return MachineFinding(name, seen, FindingState.WARNING, advice)


def absent(name: str, seen: str) -> MachineFinding:
    """Return the finding for an optional part that cannot be used. Few projects need all of those."""
    return MachineFinding(name, seen, FindingState.ABSENT)


def needs_linux(name: str) -> MachineFinding | None:
    """Return the finding for a feature of Linux on another system."""
    problem = why_linux_is_needed("this feature")
    if problem is None:
        return None
    seen, _, advice = problem.partition("; ")
    return warning(name, seen, advice)


class Thresholds(NamedTuple):
    """How much of a resource is recommended, and how much is required."""

    recommended: float
    required: float


def rate_resource(
    name: str, seen: str, available: float, thresholds: Thresholds, advice: str
) -> MachineFinding:
    """Return a warning if less than the recommended amount is available, and a problem below the required."""
    if available >= thresholds.recommended:
        return MachineFinding(name, seen)
    state = FindingState.PROBLEM if available < thresholds.required else FindingState.WARNING
    return MachineFinding(name, seen, state, advice)
