"""Histories: the operations of clients, and the faults that were injected meanwhile.

The format follows Jepsen's. A history is a JSON Lines file with one event per line, in real-time order:

    {"index": 0, "process": 3, "type": "invoke", "f": "write", "key": "k1", "value": 5, "time_ns": 1200}
    {"index": 1, "process": 3, "type": "ok", "f": "write", "key": "k1", "value": 5, "time_ns": 1900}

`index` increases. `time_ns` is CLOCK_MONOTONIC as the nodes see it, and never decreases. A process runs one
operation at a time. Its `invoke` is followed by one of:

- `ok`: the operation took effect. For a read, `value` is the result.
- `fail`: it did not take effect, and never will.
- `info`: it is indeterminate. An operation that is never completed is treated the same way.

The model gives meaning to `f`, `key` and `value`. `node` (the recipient) and `error` are optional.

The process "nemesis" records faults: an `invoke` when a fault is verified, and an `ok` when healing begins.
`key` numbers the fault, `value` describes it, and the `invoke` has its `FaultFacts` under `fault`. The
`time_ns` of these lines may be earlier than that of the preceding line.

Under time dilation, the first line records the factor and the time at which it took effect:

    {"index": 0, "process": "nemesis", "type": "info", "f": "speed", "value": 10, "time_ns": 1100}

For the model "eventual", further `info` lines of the nemesis record the store's `Promises` under `promises`,
and the name of each node that has lost its data under `data-loss`. A store that is not durable has such a
line for every start of a node, with `"wiped": true` if the node's files were removed.
When the members change, a further line of `promises` has the new replicas.

Each line is written at once and unbuffered, so a writer that is killed loses at most its last line.
"""

import json
import os
import threading
from collections.abc import Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import Any

from cutheal.execution.clock import REAL_PACE, Pace, monotonic_ns
from cutheal.harness.checkers.operation import Operation, Outcome
from cutheal.harness.checkers.promises import DataLoss, Promises
from cutheal.harness.faults.facts import NO_FACTS, FaultFacts
from cutheal.outcomes.errors import CuthealError

NEMESIS = "nemesis"
FAULT = "fault"
SPEED = "speed"
PROMISES = "promises"
DATA_LOSS = "data-loss"
Json = Any


class Kind(StrEnum):
    """The `type` of an event.

    Example:
        writer.write(3, Kind.INVOKE, Call(f="read", key="k1"))
    """

    INVOKE = "invoke"
    OK = "ok"
    FAIL = "fail"
    INFO = "info"


class BadHistory(CuthealError):
    """A file is not a valid history. The one-line message says where, and what is wrong.

    Example:
        try:
            history = read_history(Path("history.jsonl"))
        except BadHistory as error:
            print(error)  # history.jsonl, line 3: process: expected a number or a name, got nothing
    """


class HistoryClosed(CuthealError, ValueError):
    """An event was written to a closed history. A workload must end before its recording does.

    Example:
        with cluster.record() as recording:
            pass
        with pytest.raises(HistoryClosed):
            recording.writer.write(3, Kind.INVOKE, Call(f="read"))
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class Call:
    """The request of a client.

    Example:
        Call(f="write", key="k1", value=5)
    """

    f: str
    key: Json = None
    value: Json = None


@dataclass(frozen=True, slots=True, kw_only=True)
class FaultSpan:
    """A fault, and the period in which it was certainly active.

    Example:
        partitions = [fault for fault in history.faults if fault.facts.kind == "partition"]

    Args:
        description: Text for people, such as "isolate s1 (blackhole)". It may end with what was affected.
        since_ns: The CLOCK_MONOTONIC time at which the fault was verified.
        until_ns: The time at which healing began, or None if the history ended first.
        facts: The kind of the fault, and the nodes that it targeted.
        name: The description as it was when the fault began.
    """

    description: str
    since_ns: int
    until_ns: int | None
    facts: FaultFacts = field(default=NO_FACTS, compare=False)
    name: str | None = field(default=None, compare=False, repr=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class History:
    """The operations and faults of a run.

    Example:
        history = read_history(Path("history.jsonl"))
        require(check_set(history.operations))

    Args:
        operations: The operations, in invocation order.
        faults: The faults, ordered by their start.
        is_torn: Whether an incomplete last line was ignored, which happens when the writer was killed.
        pace: The time dilation of the nodes. All times in the history are on their clock.
        promises: What the store promises, for the model "eventual".
        losses: When a node has lost its data, for the same model.
        wipes: Those losses in which the node's files were removed, as opposed to its memory alone.
        replica_changes: Each time from which other nodes were the replicas, with their names.
    """

    operations: Sequence[Operation]
    faults: tuple[FaultSpan, ...] = ()
    is_torn: bool = False
    pace: Pace = REAL_PACE
    promises: Promises = field(default_factory=Promises)
    losses: tuple[DataLoss, ...] = ()
    wipes: tuple[DataLoss, ...] = ()
    replica_changes: tuple[tuple[int, tuple[str, ...]], ...] = ()

    def in_flight(self, time_ns: int) -> int:
        """Return how many operations had been invoked but not completed at a given time.

        Example:
            assert history.in_flight(history.faults[0].since_ns) > 0
        """
        return sum(
            operation.invoked_ns <= time_ns
            and (operation.returned_ns is None or operation.returned_ns > time_ns)
            for operation in self.operations
        )

    def count(self, outcome: Outcome, *fs: str) -> int:
        """Return how many operations had this outcome, optionally only those with one of the given functions.

        Example:
            assert history.count(Outcome.OK, "write", "cas") > 0
        """
        return sum(
            operation.outcome is outcome and (not fs or operation.f in fs) for operation in self.operations
        )


class HistoryWriter(AbstractContextManager["HistoryWriter"]):
    """Writes a history as it happens. It is safe to use from several threads.

    Example:
        with HistoryWriter(Path("history.jsonl")) as writer:
            writer.write(3, Kind.INVOKE, Call(f="write", key="k1", value=5), node="s1")
            writer.write(3, Kind.OK, Call(f="write", key="k1", value=5))

    Args:
        path: The file to create.
        pace: The time dilation of the nodes.

    Raises:
        FileExistsError: The file already exists.
    """

    def __init__(self, path: Path, pace: Pace = REAL_PACE) -> None:
        self.path = path
        self._pace = pace
        self._fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND, 0o644)
        self._lock = threading.Lock()
        self._index = 0
        self._closed = False
        if pace.speed != 1:
            self.write(NEMESIS, Kind.INFO, Call(f=SPEED, value=pace.speed), time_ns=pace.since_ns)

    def __exit__(self, *_: object) -> None:
        self.close()

    def write(
        self, process: int | str, kind: Kind, call: Call, *, time_ns: int | None = None, **more: Json
    ) -> None:
        """Append one event.

        Args:
            process: The client.
            kind: The `type` of the event.
            call: The `f`, `key` and `value`. In an `ok` event, the value is the result.
            time_ns: This machine's CLOCK_MONOTONIC time of a fault. By default the event happens now.
            more: Additional fields, such as `node` and `error`. Empty ones are omitted.

        Raises:
            HistoryClosed: The writer has been closed.
        """
        with self._lock:
            if self._closed:
                raise HistoryClosed(f"{self.path} is closed: end the workload before the history")
            event = {
                "index": self._index,
                "process": process,
                "type": kind,
                "f": call.f,
                "key": call.key,
                "value": call.value,
                "time_ns": self._pace.on_nodes(monotonic_ns() if time_ns is None else time_ns),
            }
            event |= {name: value for name, value in more.items() if value}
            self._index += 1
            self._append(event)

    def _append(self, event: dict[str, Json]) -> None:
        _write_all(self._fd, (json.dumps(event) + "\n").encode())

    def close(self) -> None:
        """Close the file. Closing it again has no effect."""
        with self._lock:
            if not self._closed:
                self._closed = True
                os.close(self._fd)


def _write_all(fd: int, data: bytes) -> None:
    while data:
        data = data[os.write(fd, data) :]
