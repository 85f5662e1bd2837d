"""Decides whether a search accelerates a cluster's time, and says why it does or does not."""

from pathlib import Path
from typing import NamedTuple

from cutheal.harness.plan.cluster_plan import ClusterPlan

MIN_TIMEOUT_REAL_S = 0.5
"""Acceleration must not make a node's timeout shorter than this, because a search loads the machine."""

MAX_SPEED = 5
"""Higher speeds gain little, because the test's clients are not accelerated."""

_STARTED, _FAILED = b"+", b"-"


class SpeedChoice(NamedTuple):
    """The factor by which a cluster's time is accelerated, or None if it is not, and the reason."""

    speed: float | None
    reason: str


class AcceleratedStarts:
    """Counts how often an accelerated cluster has started or failed to, in a file that all workers share.

    A start that is bound by the CPU takes as long as ever, while the nodes' timeouts expire sooner. Most
    systems do not mind, so a search tries it, and gives up only if that fails more often than it works.
    """

    def __init__(self, path: Path) -> None:
        self._path = path

    def record(self, *, has_started: bool) -> None:
        """Count one attempt."""
        with self._path.open("ab") as file:
            file.write(_STARTED if has_started else _FAILED)

    @property
    def mostly_fail(self) -> bool:
        """Whether more attempts have failed than succeeded."""
        attempts = self._path.read_bytes() if self._path.exists() else b""
        return attempts.count(_FAILED) > attempts.count(_STARTED)


def speed_in_search(plan: ClusterPlan, time_scale: float) -> SpeedChoice:
    """Return the highest speed that is safe for a cluster whose test has not set one."""
    if obstacle := _obstacle(plan, time_scale):
        return SpeedChoice(None, obstacle)
    timeout_s = plan.timeout_s
    speed = int(timeout_s / MIN_TIMEOUT_REAL_S)
    if plan.max_speed < min(speed, MAX_SPEED):
        return SpeedChoice(plan.max_speed if plan.max_speed > 1 else None, "the system allows no more")
    if speed < 2:
        return SpeedChoice(None, f"the program's timeout_s={timeout_s:g} is too short to accelerate it")
    if speed < MAX_SPEED:
        return SpeedChoice(speed, f"the program's timeout_s={timeout_s:g} allows no more")
    return SpeedChoice(MAX_SPEED, "a search goes no faster unless the test sets speed=")


def _obstacle(plan: ClusterPlan, time_scale: float) -> str | None:
    if time_scale != 1:
        return f"the test runs at time scale {time_scale:g}"
    if not plan.netns:
        return "only programs with netns=True can be accelerated"
    if any(spec.container for spec in plan.specs):
        return "containers are accelerated only if the test sets speed="
    from cutheal.harness.machine.clocks.dilation import dilation_problem  # noqa: PLC0415 - optional part

    return dilation_problem() or None
