"""One direction of a proxied connection: a queue of bytes that faults delay, throttle, truncate or lose.

A pipe does no I/O and reads no clock. Times are monotonic seconds.
"""

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum, auto
from random import Random

from cutheal.harness.faults.effects import Effect, EffectKind

BUFFER_BYTES = 256 * 1024
"""The proxy stops reading at this backlog, so that a slow receiver slows down the sender."""

DELAY_BUFFER_BYTES = 32 * 1024 * 1024
"""The backlog of a pipe that delays or holds data. It is larger so that a delay does not limit throughput."""

RATE_INTERVAL_S = 0.01
"""A throttled pipe sends a portion this often."""


class End(Enum):
    """How a stream ends: with a FIN, with a reset, or because `cut_after` has truncated it."""

    FIN = auto()
    RESET = auto()
    TRUNCATED = auto()


@dataclass(slots=True)
class _Queued:
    due: float
    content: memoryview | End


class Pipe:
    """Takes bytes with `put`, and offers them with `peek` when the active effects allow it."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self._effects: Mapping[EffectKind, Effect] = {}
        self._queue: deque[_Queued] = deque()
        self._queued_bytes = 0
        self._paused_until = 0.0
        self._bytes_until_truncation = 0
        self._is_discarding = False
        self.is_clear = True
        """Whether bytes may bypass the pipe, because it is empty and no effect applies."""
        self.has_lost_data = False
        """Whether a fault has made a gap in the stream, so that nothing behind it can be delivered."""
        self.has_ended = False
        """Whether the sender has finished."""
        self.is_finished = False
        """Whether the receiver has been told so."""

    @property
    def has_room(self) -> bool:
        """Whether the proxy should read more from the sender."""
        is_delaying = EffectKind.SLOW in self._effects or EffectKind.HELD in self._effects
        return not self.has_ended and self._queued_bytes < (
            DELAY_BUFFER_BYTES if is_delaying else BUFFER_BYTES
        )

    @property
    def is_empty(self) -> bool:
        """Whether nothing waits for the receiver."""
        return not self._queue

    def has(self, effect: EffectKind) -> bool:
        """Return whether an effect of this kind applies."""
        return effect in self._effects

    def set_effects(self, effects: Mapping[EffectKind, Effect]) -> None:
        """Replace the effects. Bytes that are already delayed keep their time."""
        truncation = effects.get(EffectKind.CUT_AFTER)
        if truncation is not None and truncation != self._effects.get(EffectKind.CUT_AFTER):
            (self._bytes_until_truncation,) = truncation.amounts
        if effects != self._effects:
            self._paused_until = 0.0
        self._effects = effects
        self._update_is_clear()

    def cancel_delays(self) -> None:
        """Make delayed bytes due now, unless an effect still delays them."""
        if EffectKind.SLOW not in self._effects and EffectKind.SLOW_CLOSE not in self._effects:
            for queued in self._queue:
                queued.due = 0.0

    def discard_data(self) -> None:
        """Discard the queued bytes and all later ones. The end of the stream is still delivered."""
        self._queue = deque(queued for queued in self._queue if isinstance(queued.content, End))
        self._queued_bytes = 0
        self._is_discarding = True
        self.is_clear = False

    def put(self, data: bytes, now: float) -> None:
        """Take bytes from the sender."""
        if EffectKind.LOST in self._effects or self.has_lost_data:
            self.has_lost_data = True
        elif not self._is_discarding:
            self._queue.append(_Queued(now + self._draw_delay_s(), memoryview(data)))
            self._queued_bytes += len(data)
        self.is_clear = False

    def put_end(self, end: End, now: float) -> None:
        """Take the end of the stream."""
        slow_close = self._effects.get(EffectKind.SLOW_CLOSE)
        delay_s = slow_close.amounts[0] / 1000 if slow_close else 0.0
        self._queue.append(_Queued(now + delay_s, end))
        self.has_ended = True
        self.is_clear = False

    def due_at(self) -> float | None:
        """Return when `peek` has something to offer, or None if time alone will not bring anything."""
        if not self._queue or EffectKind.HELD in self._effects:
            return None
        return max(self._queue[0].due, self._paused_until)

    def peek(self) -> memoryview | End:
        """Return what to deliver next. Call it only when something is due."""
        content = self._queue[0].content
        return content if isinstance(content, End) else content[: self._portion_bytes()]

    def consume(self, size_bytes: int, now: float) -> None:
        """Remove bytes that were delivered."""
        queued = self._queue[0]
        assert not isinstance(queued.content, End)
        queued.content = queued.content[size_bytes:]
        if not queued.content:
            self._queue.popleft()
        self._queued_bytes -= size_bytes
        self._pause_after(size_bytes, now)
        if EffectKind.CUT_AFTER in self._effects:
            self._bytes_until_truncation -= size_bytes
            if self._bytes_until_truncation == 0:
                self._queue.appendleft(_Queued(now, End.TRUNCATED))
        self._update_is_clear()

    def consume_end(self) -> None:
        """Remove the end of the stream, which was delivered."""
        self._queue.clear()
        self.is_finished = True

    def _draw_delay_s(self) -> float:
        slow = self._effects.get(EffectKind.SLOW)
        if slow is None:
            return 0.0
        delay_ms, jitter_ms = slow.amounts
        return (delay_ms + self._random.uniform(-jitter_ms, jitter_ms)) / 1000

    def _portion_bytes(self) -> int | None:
        limits = []
        if rate := self._effects.get(EffectKind.RATE):
            limits.append(round(rate.amounts[0] * 1000 * RATE_INTERVAL_S))
        if slicing := self._effects.get(EffectKind.SLICE):
            limits.append(slicing.amounts[0])
        if EffectKind.CUT_AFTER in self._effects:
            limits.append(self._bytes_until_truncation)
        return min(limits, default=None)

    def _pause_after(self, size_bytes: int, now: float) -> None:
        if rate := self._effects.get(EffectKind.RATE):
            # Count from when the portion was due, so that waking up late does not lower the rate.
            start = max(self._paused_until, now - RATE_INTERVAL_S)
            self._paused_until = start + size_bytes / (rate.amounts[0] * 1000)
        if slicing := self._effects.get(EffectKind.SLICE):
            _, delay_us = slicing.amounts
            self._paused_until = max(self._paused_until, now + delay_us / 1_000_000)

    def _update_is_clear(self) -> None:
        is_broken = self.has_lost_data or self._is_discarding or self.has_ended
        self.is_clear = not (self._effects or self._queue or is_broken)
