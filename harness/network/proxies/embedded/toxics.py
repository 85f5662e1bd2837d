"""Toxiproxy's toxics as sans-I/O state machines, without sockets, clocks or timers.

Each step of a toxic takes chunks from its input queue and returns a chunk, a time to wait until, IDLE or
CLOSE. A toxic runs only while the next stage has capacity, which gives backpressure. No toxic invents or
reorders bytes, and only those that are meant to lose any. The names and the behavior are those of Toxiproxy
2.12, which runs a goroutine per toxic. Times are monotonic seconds.
"""

from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from random import Random
from typing import NamedTuple

from cutheal.harness.network.proxies.embedded import ApiRefused

BANDWIDTH_INTERVAL_S = 0.1
"""The bandwidth toxic releases data at this interval."""

Attributes = Mapping[str, int]
"""The attributes of a toxic. The mapping is shared with the API, so that updates take effect at once."""


class Chunk(NamedTuple):
    """Bytes, and the time `at` which they were received."""

    data: bytes
    at: float


class InputQueue:
    """The chunks that wait for a toxic. `ended` is true if no more will arrive."""

    __slots__ = ("chunks", "ended")

    def __init__(self) -> None:
        self.chunks: deque[Chunk] = deque()
        self.ended = False


class Wait(NamedTuple):
    """The toxic has no output before this time, unless another chunk arrives."""

    until: float


class Signal(Enum):
    """IDLE means that there is no output until more input arrives. CLOSE ends the stream."""

    IDLE = auto()
    CLOSE = auto()


IDLE, CLOSE = Signal.IDLE, Signal.CLOSE

ToxicStep = Chunk | Wait | Signal


class Toxic:
    """One toxic on one direction of one connection. This base class passes everything through."""

    is_closing = False
    """Whether it will close the stream on time, even if it is changed or removed."""
    is_sink = False
    """Whether it never outputs data, and therefore runs even when the next stage is full."""
    _waiting_since: float | None = None
    """The start of the timer after which it closes the stream."""
    _held: Chunk | None = None
    """The chunk that it has taken from its queue but not yet released."""

    def __init__(self, attributes: Attributes, random: Random) -> None:
        self._attributes = attributes
        self._random = random

    def step(self, queue: InputQueue, now: float) -> ToxicStep:  # noqa: ARG002 - subclasses use it
        """Consume input that is due, and return the next output."""
        return queue.chunks.popleft() if queue.chunks else _close_or_idle(queue)

    def interrupt(self) -> list[Chunk]:
        """Return any held data and reset the state, because the chain of toxics is about to change."""
        self._waiting_since = None
        held, self._held = self._held, None
        return [held] if held is not None else []


class Latency(Toxic):
    """Delays each chunk by `latency` ms, plus or minus `jitter` ms."""

    _wait_s = 0.0
    _due = 0.0

    def step(self, queue: InputQueue, now: float) -> ToxicStep:
        """Release the oldest chunk once its delay has passed."""
        if self._held is None:
            if not queue.chunks:
                return _close_or_idle(queue)
            self._held = queue.chunks.popleft()
            self._wait_s = self._delay_s() - (now - self._held.at)
            self._due = now + self._wait_s
        if now < self._due:
            return Wait(self._due)
        (chunk,) = self.interrupt()
        # Like Toxiproxy, advance the chunk's timestamp by the wait. An interrupted wait does not advance it.
        return Chunk(chunk.data, chunk.at + self._wait_s)

    def _delay_s(self) -> float:
        latency_ms, jitter_ms = self._attributes["latency"], self._attributes["jitter"]
        if jitter_ms > 0:
            latency_ms += self._random.randrange(2 * jitter_ms) - jitter_ms
        return latency_ms / 1000


class Bandwidth(Toxic):
    """Limits throughput to `rate` kB/s. A rate of 0 holds everything until it is changed."""

    _interval_start = 0.0
    _debt_s = 0.0
    """The time that the data taken so far still needs at the configured rate."""

    def step(self, queue: InputQueue, now: float) -> ToxicStep:
        """Release as much of the oldest chunk as the rate allows."""
        rate = self._attributes["rate"]
        if self._held is None:
            if not queue.chunks:
                return _close_or_idle(queue)
            self._held, self._interval_start = queue.chunks.popleft(), now
            self._debt_s = self._debt_s + len(self._held.data) / 1000 / rate if rate > 0 else 0.0
        if rate <= 0:
            return IDLE
        held = self._held
        portion = rate * 100  # kB/s to bytes per interval
        if len(held.data) > portion:
            return self._send_portion(held, portion, now)
        due = self._interval_start + self._debt_s
        if now < due:
            return Wait(due)
        self._debt_s, self._held = due - now, None
        return held

    def interrupt(self) -> list[Chunk]:
        """Return the held data, and forget the time that it still owed."""
        self._debt_s = 0.0
        return super().interrupt()

    def _send_portion(self, held: Chunk, size: int, now: float) -> ToxicStep:
        if now < self._interval_start + BANDWIDTH_INTERVAL_S:
            return Wait(self._interval_start + BANDWIDTH_INTERVAL_S)
        self._held = Chunk(held.data[size:], held.at)
        self._debt_s -= BANDWIDTH_INTERVAL_S
        # Catch up after a late timer, but by one interval at most, so that a slow receiver earns no burst.
        self._interval_start = max(self._interval_start + BANDWIDTH_INTERVAL_S, now - BANDWIDTH_INTERVAL_S)
        return Chunk(held.data[:size], held.at)


class SlowClose(Toxic):
    """Passes data through at once, but delays the end of the stream by `delay` ms."""

    def step(self, queue: InputQueue, now: float) -> ToxicStep:
        """Pass a chunk through, or wait before closing."""
        if queue.chunks or not queue.ended:
            return super().step(queue, now)
        if self._waiting_since is None:
            self._waiting_since = now
        due = self._waiting_since + self._attributes["delay"] / 1000
        return CLOSE if now >= due else Wait(due)


class Timeout(Toxic):
    """Drops all data, and closes after `timeout` ms without any. With 0, it waits for the end of input."""

    is_sink = True

    def step(self, queue: InputQueue, now: float) -> ToxicStep:
        """Discard the input, and close when the timeout has passed."""
        if self._waiting_since is None or queue.chunks:
            self._waiting_since = now
        queue.chunks.clear()
        if queue.ended:
            return CLOSE
        timeout_ms = self._attributes["timeout"]
        if timeout_ms <= 0:
            return IDLE
        due = self._waiting_since + timeout_ms / 1000
        return CLOSE if now >= due else Wait(due)


class ResetPeer(Toxic):
    """Closes `timeout` ms after the first chunk or the end of input. SO_LINGER turns that into an RST."""

    is_sink = True
    _due: float | None = None

    def step(self, queue: InputQueue, now: float) -> ToxicStep:
        """Start the timer on the first input, and close when it expires."""
        if self._due is None:
            if not queue.chunks and not queue.ended:
                return IDLE
            self._due = now + self._attributes["timeout"] / 1000
            self.is_closing = True
        return CLOSE if now >= self._due else Wait(self._due)


class Slicer(Toxic):
    """Splits chunks into pieces of `average_size` +- `size_variation` bytes, `delay` microseconds apart."""

    def __init__(self, attributes: Attributes, random: Random) -> None:
        super().__init__(attributes, random)
        self._pieces: deque[Chunk] = deque()
        self._next_at = 0.0

    def step(self, queue: InputQueue, now: float) -> ToxicStep:
        """Release the next piece when it is due."""
        if now < self._next_at:
            return Wait(self._next_at)
        if not self._pieces:
            if not queue.chunks:
                return _close_or_idle(queue)
            self._slice(queue.chunks.popleft())
            self._next_at = now
        # Count from the due time, so that microsecond delays add up although timers have a 1 ms resolution.
        self._next_at += max(0, self._attributes["delay"]) / 1_000_000
        return self._pieces.popleft()

    def interrupt(self) -> list[Chunk]:
        """Return the remaining pieces as one chunk."""
        rest = b"".join(piece.data for piece in self._pieces)
        held = [Chunk(rest, self._pieces[0].at)] if rest else []
        self._pieces.clear()
        self._next_at = 0.0
        return held

    def _slice(self, chunk: Chunk) -> None:
        """Split a chunk near its middle, repeatedly, until every piece is small enough."""
        average, variation = self._attributes["average_size"], self._attributes["size_variation"]
        spans = [(0, len(chunk.data))]
        while spans:
            start, end = spans.pop()
            if end - start <= average + variation:
                self._pieces.append(Chunk(chunk.data[start:end], chunk.at))
                continue
            middle = start + (end - start) // 2
            if variation > 0:
                middle += self._random.randrange(2 * variation) - variation
            middle = min(max(middle, start + 1), end - 1)
            spans += [(middle, end), (start, middle)]


class LimitData(Toxic):
    """Passes `bytes` bytes through and then closes. The count survives updates of the toxic."""

    _passed_bytes = 0
    _is_limit_reached = False

    def step(self, queue: InputQueue, now: float) -> ToxicStep:  # noqa: ARG002 - overrides Toxic.step
        """Pass a chunk through, truncated to the limit."""
        if self._is_limit_reached:
            return CLOSE
        if not queue.chunks:
            return _close_or_idle(queue)
        chunk = queue.chunks.popleft()
        data = chunk.data[: max(0, self._attributes["bytes"] - self._passed_bytes)]
        self._passed_bytes += len(data)
        self._is_limit_reached = self._passed_bytes >= self._attributes["bytes"]
        return Chunk(data, chunk.at) if data else CLOSE


def _close_or_idle(queue: InputQueue) -> ToxicStep:
    return CLOSE if queue.ended else IDLE


DEFAULT_QUEUE_CHUNKS = 2
"""The queue size of most toxics. In Toxiproxy, the reader and a hidden noop toxic hold one chunk each."""

LATENCY_QUEUE_CHUNKS = 1024
"""The queue of a latency toxic is large, so that the delay does not reduce throughput."""


class BadAttributes(ApiRefused):
    """The attributes of a toxic are out of range."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ToxicType:
    """A type of toxic: the names of its integer attributes, its factory, and the size of its queue."""

    attributes: tuple[str, ...]
    make: Callable[[Attributes, Random], Toxic]
    capacity: int = DEFAULT_QUEUE_CHUNKS


@dataclass(slots=True, kw_only=True)
class ToxicConfig:
    """A toxic as the API stores and returns it. The toxic's running instances share `attributes`."""

    attributes: dict[str, int] = field(default_factory=dict)
    name: str
    type: str
    stream: str
    toxicity: float

    @property
    def kind(self) -> ToxicType:
        """The definition of its type."""
        return TOXIC_TYPES[self.type]

    @property
    def direction(self) -> str:
        """`upstream` or `downstream`. `stream` keeps the case in which it was sent."""
        return self.stream.lower()


TOXIC_TYPES: Mapping[str, ToxicType] = {
    "bandwidth": ToxicType(attributes=("rate",), make=Bandwidth),
    "latency": ToxicType(attributes=("latency", "jitter"), make=Latency, capacity=LATENCY_QUEUE_CHUNKS),
    "limit_data": ToxicType(attributes=("bytes",), make=LimitData),
    "noop": ToxicType(attributes=(), make=Toxic),
    "reset_peer": ToxicType(attributes=("timeout",), make=ResetPeer),
    "slicer": ToxicType(attributes=("average_size", "size_variation", "delay"), make=Slicer),
    "slow_close": ToxicType(attributes=("delay",), make=SlowClose),
    "timeout": ToxicType(attributes=("timeout",), make=Timeout),
}


def check_attributes(toxic_type: str, attributes: Attributes) -> None:
    """Reject the attributes that crash Toxiproxy 2.12. All others work for any stream of bytes."""
    if toxic_type == "bandwidth" and attributes["rate"] < 0:
        raise BadAttributes(f"bandwidth: expected a rate of 0 kB/s or more, got {attributes['rate']}")
    if toxic_type == "slicer":
        average, variation = attributes["average_size"], attributes["size_variation"]
        if average < 1 or not 0 <= variation <= average:
            raise BadAttributes(
                "slicer: expected an average_size from 1 and a size_variation from 0 to average_size, "
                f"got {average} and {variation}"
            )
