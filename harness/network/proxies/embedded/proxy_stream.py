"""One direction of a proxied connection: a pipeline of toxics with backpressure.

The source is read only while the first stage has capacity, so buffering is bounded. Bytes stay in order. When
the source ends, the target is closed after all earlier data has been delivered.
"""

import math
from collections import deque
from collections.abc import Sequence
from functools import partial
from random import Random

from cutheal.harness.machine.event_loop import READ, WRITE, EventLoop
from cutheal.harness.network.proxies.embedded.toxics import (
    CLOSE,
    IDLE,
    Chunk,
    InputQueue,
    Toxic,
    ToxicConfig,
    Wait,
)
from cutheal.harness.network.proxies.embedded.watched_socket import Callback, WatchedSocket

CHUNK_BYTES = 32 * 1024
"""The size of Go's copy buffer. The behavior of several toxics depends on it."""

PASSES_PER_PUMP = 256
"""The number of passes over its toxics after which a stream yields to other connections."""


class ToxicStage:
    """A toxic in a stream's chain. `active` is a pass-through if the toxicity has spared this stream."""

    __slots__ = ("_random", "_toxic", "active", "capacity", "config", "queue")

    def __init__(self, config: ToxicConfig, random: Random) -> None:
        self.config = config
        self.queue = InputQueue()
        self.capacity = config.kind.capacity
        self._random = random
        self._toxic = config.kind.make(config.attributes, random)
        self.active = self._sample_toxicity()

    def restart(self) -> list[Chunk]:
        """Sample the toxicity again, and return the data that the toxic was holding."""
        held = self.active.interrupt()
        if not self.active.is_closing:
            self.active = self._sample_toxicity()
        return held

    def _sample_toxicity(self) -> Toxic:
        applies = self._random.random() < self.config.toxicity
        return self._toxic if applies else Toxic(self.config.attributes, self._random)


class ProxyStream:
    """Forwards bytes from `source` to `target` through a chain of stages."""

    def __init__(
        self,
        loop: EventLoop,
        source: WatchedSocket,
        target: WatchedSocket,
        stages: list[ToxicStage],
        on_finished: Callback,
    ) -> None:
        self._loop = loop
        self._source = source
        self._target = target
        self._stages = stages
        self._on_finished = on_finished
        self._unsent: deque[bytes | memoryview] = deque()
        self._is_ended = False
        self._is_finished = False
        self._is_reading = True
        self._timer_at = math.inf
        """The time of the next scheduled `_pump`."""

    def start(self) -> None:
        """Start reading from the source and writing to the target."""
        self._source.on_readable = self._read
        self._source.on_closed = self.end_source
        self._target.on_writable = self._flush
        self._pump()  # a `timeout` toxic must start its timer even if no data ever arrives

    def add(self, stage: ToxicStage) -> None:
        """Append a toxic to the chain. Like Toxiproxy, this first flushes the previous last one."""
        if self._is_finished or self._is_ended:
            return
        if self._stages:
            if self._stages[-1].active.is_closing:
                return
            self._deliver(len(self._stages), self._stages[-1].restart())
        if not self._is_finished:
            self._stages.append(stage)
        self._pump()

    def update(self, config: ToxicConfig) -> None:
        """Restart a toxic whose configuration has changed."""
        for index, stage in enumerate(self._stages):
            if stage.config is config:
                self._deliver(index + 1, stage.restart())
                self._pump()
                return

    def remove(self, config: ToxicConfig) -> None:
        """Remove a toxic, and flush the data that it held or that was queued for it.

        Removing a `timeout` toxic closes the stream, because a stream with missing bytes must not continue.
        """
        index = next((i for i, stage in enumerate(self._stages) if stage.config is config), None)
        if index is None or self._stages[index].active.is_closing:
            return
        if config.type == "timeout":
            self._close_at(index)
        else:
            self._remove_stage(index)
        self._pump()

    def end_source(self) -> None:
        """Handle the end of input from the source."""
        if not self._is_reading or self._is_finished:
            return
        self._stop_reading()
        self._signal_end(0)
        self._pump()

    def abort(self) -> None:
        """Discard all data. The caller closes the sockets."""
        self._is_finished = True
        self._stages.clear()
        self._unsent.clear()

    def _read(self) -> None:
        if self._stages:
            self._read_into_toxics()
        else:
            self._forward_directly()

    def _forward_directly(self) -> None:
        """Forward without a copy. This is the fast path for a stream without toxics."""
        try:
            size = self._source.socket.recv_into(self._loop.chunk)
        except BlockingIOError:
            return
        except OSError:
            size = 0
        if size:
            self._write(self._loop.chunk[:size])
            self._source.set_watched(READ, wanted=not self._unsent and self._is_reading)
        else:
            self.end_source()

    def _read_into_toxics(self) -> None:
        data = self._source.receive(CHUNK_BYTES)
        if data:
            self._stages[0].queue.chunks.append(Chunk(data, self._loop.now()))
            self._pump()
        elif data is not None:
            self.end_source()

    def _pump(self) -> None:
        """Run the stages until no data moves, and schedule the next run."""
        if self._is_finished:
            return
        now = self._loop.now()
        for _ in range(PASSES_PER_PUMP):
            wake_at, moved = self._step_stages(now)
            if not moved:
                break
        else:
            wake_at = now
        if wake_at < self._timer_at:  # an earlier timer stays, and schedules the next one when it fires
            self._timer_at = wake_at
            self._loop.call_at(wake_at, partial(self._on_timer, wake_at))
        self._source.set_watched(READ, wanted=self._is_reading and self._has_capacity(0))

    def _step_stages(self, now: float) -> tuple[float, bool]:
        """Step each stage once. Return the earliest time that one waits for, and whether data moved."""
        wake_at, moved = math.inf, False
        for index, stage in enumerate(self._stages):
            may_step = stage.active.is_sink or self._has_capacity(index + 1)
            step = stage.active.step(stage.queue, now) if may_step else IDLE
            if step is CLOSE:
                self._close_at(index)
                return math.inf, True
            if isinstance(step, Chunk):
                moved = True
                self._deliver(index + 1, [step])
                if self._is_finished:
                    return math.inf, False
            elif isinstance(step, Wait):
                wake_at = min(wake_at, step.until)
        return wake_at, moved

    def _has_capacity(self, index: int) -> bool:
        if index == len(self._stages):
            return not self._unsent
        stage = self._stages[index]
        return len(stage.queue.chunks) < stage.capacity

    def _deliver(self, index: int, chunks: Sequence[Chunk]) -> None:
        """Give chunks to the stage at this index, or to the target if it is past the last stage."""
        if index < len(self._stages):
            self._stages[index].queue.chunks.extend(chunks)
            return
        for chunk in chunks:
            self._write(chunk.data)

    def _remove_stage(self, index: int) -> None:
        stage = self._stages.pop(index)
        flushed = [*stage.restart(), *stage.queue.chunks]
        if index:
            flushed += self._stages[index - 1].restart()
        self._deliver(index, flushed)
        if stage.queue.ended:
            self._signal_end(index)

    def _close_at(self, index: int) -> None:
        """End the stream after this stage, and discard everything up to and including it."""
        self._stop_reading()
        del self._stages[: index + 1]
        self._signal_end(0)

    def _signal_end(self, index: int) -> None:
        """Signal the end of input to the stage at this index, or to the target."""
        if self._is_finished:
            return
        if index < len(self._stages):
            self._stages[index].queue.ended = True
            return
        self._is_ended = True
        if not self._unsent:
            self._finish()

    def _stop_reading(self) -> None:
        self._is_reading = False
        self._source.set_watched(READ, wanted=False)

    def _write(self, data: bytes | memoryview) -> None:
        if self._is_finished:
            return
        if self._unsent:
            self._unsent.append(bytes(data))
            return
        sent = self._target.send(data)
        if sent is None:
            self._finish()
            return
        if sent < len(data):
            self._unsent.append(bytes(data[sent:]))
            self._target.set_watched(WRITE, wanted=True)

    def _flush(self) -> None:
        while self._unsent:
            sent = self._target.send(self._unsent[0])
            if sent is None:
                self._finish()
                return
            if sent < len(self._unsent[0]):
                self._unsent[0] = memoryview(self._unsent[0])[sent:]
                return
            self._unsent.popleft()
        self._target.set_watched(WRITE, wanted=False)
        if self._is_ended:
            self._finish()
        else:
            self._pump()

    def _finish(self) -> None:
        if self._is_finished:
            return
        self._stop_reading()
        self.abort()
        self._target.close()
        self._on_finished()

    def _on_timer(self, due_at: float) -> None:
        if due_at == self._timer_at:  # otherwise an earlier timer has superseded this one
            self._timer_at = math.inf
            self._pump()
