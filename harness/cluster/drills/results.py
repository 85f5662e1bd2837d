"""The events of drills, and how a drill ends."""

from collections.abc import Generator, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Self

import msgspec

from cutheal.outcomes.errors import CuthealError

DRILLS = ("kill", "silence", "switchover", "rolling_restart", "outage")
"""The events that `cluster.drill` takes.

Example:
    @pytest.mark.parametrize("event", DRILLS)
    def test_it_recovers(cluster, event): ...
"""

HISTORY_NAME = "drill"
"""The calls of a drill are in `history-drill.jsonl`. With `done=`, the model "set" applies to them."""


class NotRecovered(CuthealError, AssertionError):
    """After the event of a drill, the operation does not work again, or its work is missing or done twice.

    Example:
        with pytest.raises(NotRecovered):
            cluster.drill("switchover", lambda: client.incr("visits"), within_real_s=5)
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillResult:
    """What an operation went through until it had recovered. Times are wall-clock seconds.

    Example:
        result = cluster.drill("switchover", place_order)
        assert result.errors == {} and result.downtime_real_s < 5

    Attributes:
        downtime_real_s: How long the operation failed or hung, for the caller that fared worst. With `done=`,
            it is at least the longest time in which no work was finished.
        system_downtime_real_s: From the event until the system took writes at the address that clients have.
            With `node=`, until that node was ready.
        recovery_real_s: From then until the operation succeeded steadily. This can exceed `within_real_s` if
            the machine stalled, or if a server's return disturbed an operation that had recovered.
        errors: The number of failed calls, by the name of the exception or the result.
        accepted: The number of calls that succeeded. This and the next two are None without `done=`.
        lost: The number of accepted calls whose work was not done in time.
        duplicated: The number of calls whose work was done more than once. None if `done()` returns a set.
        warnings: The text of each violation, gap and fact. The first two fail the test when it ends.
    """

    downtime_real_s: float
    system_downtime_real_s: float
    recovery_real_s: float
    errors: Mapping[str, int]
    accepted: int | None = None
    lost: int | None = None
    duplicated: int | None = None
    warnings: tuple[str, ...] = ()

    def __await__(self) -> Generator[None, None, Self]:
        """Let an asynchronous test await every drill, also one whose operation is not asynchronous."""
        yield from ()
        return self


class DrillVerdict(StrEnum):
    """How a drill has ended. Only the first is a pass."""

    RECOVERED = "recovered"
    NOT_RECOVERED = "not recovered"
    WORK_NOT_DONE = "work not done"
    WORK_DONE_TWICE = "work done twice"
    EXITED = "node exited"
    INCONCLUSIVE = "inconclusive"


class DrillRecord(msgspec.Struct, frozen=True, kw_only=True):
    """A drill, as bundles and the run's table have it. Field names are stored and must not change."""

    event: str
    verdict: str
    """This is a value of `DrillVerdict`."""
    since_ns: int
    """When the event began, in CLOCK_MONOTONIC."""
    until_ns: int
    downtime_real_s: float | None = None
    """If the operation has not recovered, this is the time so far. None if it is not known."""
    system_downtime_real_s: float | None = None
    errors: int = 0
    node: str | None = None
    for_s: float | None = None
    accepted: int | None = None
    lost: int | None = None
    duplicated: int | None = None
    warnings: tuple[str, ...] = ()
    cases: tuple[str, ...] = ()
    """The labels of the violations and gaps among the warnings."""

    @property
    def outcome(self) -> str:
        """The verdict with its violations and gaps, for people."""
        return f"{self.verdict}, with {' and '.join(self.cases)}" if self.cases else self.verdict

    @property
    def title(self) -> str:
        """The event with its node or its length, for people."""
        if self.for_s is not None:
            return f"{self.event} of {self.for_s:g} s"
        return f"{self.event} of {self.node}" if self.node else self.event

    @property
    def summary(self) -> str:
        """The event, the downtime and the counts, for the headline of a report."""
        work = "" if self.accepted is None else f" ({self.work})"
        return f"{self.title}: the application was down for {self.downtime}{work}"

    @property
    def work(self) -> str:
        """The counts of the account of work, for people."""
        if self.accepted is None:
            return "not checked"
        twice = "duplicates not checked" if self.duplicated is None else f"{self.duplicated} done twice"
        return f"{self.accepted} accepted, {self.lost} not done, {twice}"

    @property
    def downtime(self) -> str:
        """The application's downtime, for people."""
        if self.downtime_real_s is None:
            return "-"
        return f"{'over ' if self.verdict == DrillVerdict.NOT_RECOVERED else ''}{self.downtime_real_s:.1f} s"
