"""The durations of a check, and its waits."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from math import isclose

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.progress import Progress

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

PATIENCE_GROWTH = 4
"""A round that is played again gets so many times as long for its steps."""

POLL_REAL_S = 0.1
"""The usual time between two polls. It is long, because a poll reads all data or adds to the history."""


@dataclass(slots=True)
class Retry:
    """How the current round differs from its first play.

    Args:
        attempt: How often it has missed its moment before.
        stretch: Its faults last so many times as long as usual.
    """

    attempt: int = 0
    stretch: int = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class Timing:
    """Waits for conditions, and formats durations.

    Args:
        usual_for_real_s: How long a fault lasts, unless a round is stretched.
        within_real_s: How long the nodes get to agree.
        election_real_s: How long a whole system gets to replace its leader.
        speed: The factor by which the nodes' time is accelerated.
        time_scale: The number of wall-clock seconds in one scaled second.
        poll_until: The cluster's wait, which takes a name, a condition, a timeout and an interval.
        progress: Tells the user what a slow check is doing.
        began: The CLOCK_MONOTONIC time at which the check began.
    """

    usual_for_real_s: float
    within_real_s: float
    election_real_s: float
    speed: float
    time_scale: float
    poll_until: Callable[[str, Callable[[], object], float, float], bool]
    progress: Progress
    began: float = field(default_factory=monotonic)
    retry: Retry = field(default_factory=Retry)

    @property
    def for_real_s(self) -> float:
        """How long a fault of the current round lasts."""
        return self.usual_for_real_s * self.retry.stretch

    @property
    def patience_real_s(self) -> float:
        """How long the steps of a round may take. It never applies to a wait for agreement."""
        return float(self.within_real_s * PATIENCE_GROWTH**self.retry.attempt)

    def poll(
        self,
        name: str,
        condition: Callable[[], object],
        within_real_s: float | None = None,
        *,
        last_seen: Sequence[str] = (),
        every_real_s: float = POLL_REAL_S,
        is_long_as_a_rule: bool = False,
    ) -> bool:
        """Call a condition until it is true, at least once. Return False on a timeout. Raises NodeDied.

        `name` completes "waiting for ...". The timeout is `within_s` by default. The condition may keep what
        it has found in `last_seen`, whose first line a long wait shows. With `is_long_as_a_rule`, only the
        step is shown.
        """
        began = monotonic()

        def check_and_report() -> object:
            result = condition()
            if is_long_as_a_rule:
                self.progress.report_step()
            elif not result:
                self.progress.report_wait(": ".join([name, *last_seen[:1]]), began)
            return result

        timeout_real_s = self.within_real_s if within_real_s is None else within_real_s
        return self.poll_until(name, check_and_report, timeout_real_s, every_real_s)

    def run_for(self, real_s: float) -> None:
        """Let the nodes run for some time, unless that is negative. Raises NodeDied."""
        if real_s > 0:
            name = f"{self.format_duration(real_s)} to pass"
            self.poll(name, lambda: False, real_s, is_long_as_a_rule=True)

    def format_duration(self, real_s: float) -> str:
        """Format a duration on the clock of histories and reports, which a time scale does not affect."""
        seconds = real_s * self.speed
        return f"{seconds:.1f}".removesuffix(".0") + " s"

    def format_timeout(self, real_s: float) -> str:
        """Like `format_duration`, but add the value in the unit of `within_s` if that differs."""
        duration, scaled_s = self.format_duration(real_s), real_s / self.time_scale
        is_scaled = not isclose(scaled_s, real_s * self.speed)
        return f"{duration} ({scaled_s:g} scaled seconds)" if is_scaled else duration
