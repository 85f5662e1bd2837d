"""What a drill records. All times are seconds of CLOCK_MONOTONIC."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from cutheal.outcomes.verdicts import Observation

TEST_PROCESS = "the test's process"
SUBPROCESS = "a subprocess of the test"

STALLED_MAX_REAL_S = 30.0
"""The longest extension of a limit, so that a drill ends even on a hopelessly overloaded machine."""


class Period(NamedTuple):
    """The time between two moments."""

    since: float
    until: float

    def includes(self, *moments: float) -> bool:
        """Return whether all of these moments are in the period."""
        return all(self.since <= moment <= self.until for moment in moments)


class Failure(NamedTuple):
    """Why a call failed. `text` follows "the call", as in "returned False"."""

    kind: str
    text: str


class EndedCall(NamedTuple):
    """One call of the operation. With `done=`, the operation has received `number`."""

    began: float
    ended: float
    failure: Failure | None
    number: int = 0
    is_empty: bool = False
    """Whether its result was None, 0, or a text or collection without contents."""


class CallerLog(NamedTuple):
    """The calls of one caller, and when its call in progress began."""

    calls: Sequence[EndedCall]
    busy_since: float | None = None


class WorkLog(NamedTuple):
    """What `done()` has shown of this drill's numbers. A *reading* is one call of `done()`."""

    done_at: Mapping[int, float]
    """When each number was first seen."""
    counts: Mapping[int, int]
    """How often each number was in the last successful reading."""
    read_at: float
    """When that reading began."""
    problem: str | None = None
    """Why the latest reading failed, if it did. This follows "done()"."""
    shows_duplicates: bool = True
    longest_reading_real_s: float = 0.0


class Snapshot(NamedTuple):
    """All that the application has done until a moment."""

    at: float
    callers: Sequence[CallerLog]
    work: WorkLog | None = None
    stalls: Sequence[Period] = ()

    @property
    def calls(self) -> list[EndedCall]:
        """The calls of all callers."""
        return [call for caller in self.callers for call in caller.calls]

    def deadline(self, since: float, real_s: float) -> float:
        """Return when a limit ends. The time for which the machine has stalled does not count."""
        lost_real_s = sum(max(0.0, stall.until - max(stall.since, since)) for stall in self.stalls)
        return since + real_s + min(lost_real_s, STALLED_MAX_REAL_S)

    def is_past(self, since: float | None, real_s: float) -> bool:
        """Return whether a limit has begun and ended."""
        return since is not None and self.at > self.deadline(since, real_s)


class OpenConnection(NamedTuple):
    """A connection to the server `target`. `holder` is a node, a host, `TEST_PROCESS` or `SUBPROCESS`."""

    holder: str
    target: str
    last_sent: float = 0.0
    is_unanswered: bool = False
    """Whether the server is known to have sent nothing since the last request."""
    is_by_primary_address: bool = True


class Restarts(NamedTuple):
    """How often a node of the application has exited by itself under a restart policy."""

    node: str
    times: int
    last_error: str | None


class DeadThread(NamedTuple):
    """A thread or task of the test's process that an exception has ended."""

    text: str
    was_running: bool
    """Whether it was running when the event began."""


class Hold(NamedTuple):
    """How a leader has held writes back just before it died."""

    waiting_since: float | None
    """From then on, every caller was waiting for a write. None if that never happened."""
    has_held_work: bool
    """Whether a write that no call waits for was held, such as that of a worker."""
    replicated_at: float
    """The replicas have all that the leader had written by then."""
    removed_at: float
    since: float = 0.0
    """When the leader began to hold writes."""


@dataclass(frozen=True, kw_only=True)
class Staged:
    """An event that is over."""

    event: str
    description: str
    """This follows "after"."""
    began: float
    ended: float
    """From then on, the system takes writes at the address that the clients have, or the node is ready."""
    down: Period
    """No write was possible in this period, as far as cutheal's own probes can tell."""
    away: Period | None = None
    """In this period, the application certainly could not reach what the event has hit."""
    old: str = ""
    new: str = ""
    """The leaders before and after an event of a system."""
    node: str | None = None
    """The node of the application that the event has hit."""
    has_twin: bool = False
    """Whether another node runs the same program as that one."""
    hold: Hold | None = None
    data_loss: str | None = None
    """Why the servers have returned without their data."""
    doubts: tuple[Observation, ...] = ()
    """The doubts that the staging itself has found."""


@dataclass(frozen=True, kw_only=True)
class Surroundings:
    """What was seen around the application when the drill was decided."""

    connections: Sequence[OpenConnection] = ()
    stale: Sequence[OpenConnection] = ()
    """Those of the connections that the application should have given up."""
    hanging: Sequence[OpenConnection] = ()
    """Those of the stale ones on which a request still waits for a silent server."""
    is_old_running: bool = False
    dead_threads: Sequence[DeadThread] = ()
    restarts: Sequence[Restarts] = ()
    logged_errors: Mapping[str, str] = field(default_factory=dict)
    """The last error that each node of the application has logged since the event."""
    blocked_at: Mapping[int, str] = field(default_factory=dict)
    """Where the call in progress of each caller is, by the caller's index."""
