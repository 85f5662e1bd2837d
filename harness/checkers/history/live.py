"""A history that is kept in memory while it is written, for a check that judges it again and again."""

from collections import Counter, defaultdict
from pathlib import Path

import msgspec

from cutheal.execution.clock import REAL_PACE, Pace
from cutheal.harness.checkers.history import FAULT, NEMESIS, SPEED, Call, History, HistoryWriter, Json, Kind
from cutheal.harness.checkers.history.reader import HistoryBuilder
from cutheal.harness.checkers.operation import Operation, Value


class LiveHistory(HistoryWriter):
    """Passes each event to the code that reads files, so that the file and the memory cannot disagree."""

    def __init__(self, path: Path, pace: Pace = REAL_PACE) -> None:
        self._builder = HistoryBuilder()
        self._rows_by_key: defaultdict[Value, list[int]] = defaultdict(list)
        self.change_counts: Counter[Value] = Counter()
        """How many operations other than reads each key has had."""
        super().__init__(path, pace)

    def _append(self, event: dict[str, Json]) -> None:
        super()._append(event)
        if event["type"] is Kind.INVOKE and event["process"] != NEMESIS:
            self._rows_by_key[event["key"]].append(self.operation_count)
            self.change_counts[event["key"]] += event["f"] != "read"
        self._builder.add_event({**event, "type": str(event["type"])})

    def copy_until(self, source: LiveHistory, real_ns: int, crash: str) -> None:
        """Begin this empty history with the events of another before an instant, at which all nodes crashed.

        The operations that were pending then become indeterminate, and the faults that were active end.
        `crash` describes the instant as a fault of its own.
        """
        until_ns = self._pace.on_nodes(real_ns)
        pending: dict[tuple[Json, Json], dict[str, Json]] = {}
        with self._lock, source.path.open("rb") as lines:
            for event in map(msgspec.json.decode, lines):
                # The lines of faults are not in the order of time, and the speed has been written already.
                if event["time_ns"] >= until_ns or event["f"] == SPEED:
                    continue
                event |= {"index": self._index, "type": Kind(event["type"])}
                self._index += 1
                self._append(event)
                owner = event["process"], event["key"]
                if event["type"] is Kind.INVOKE:
                    pending[owner] = event
                else:
                    pending.pop(owner, None)
        for (process, key), event in pending.items():
            call = Call(f=event["f"], key=key, value=event["value"])
            if process == NEMESIS:
                self.write(process, Kind.OK, call, time_ns=real_ns)
            else:
                self.write(process, Kind.INFO, call, time_ns=real_ns, error=f"no response before {crash}")
        for kind in (Kind.INVOKE, Kind.OK):
            self.write(NEMESIS, kind, Call(f=FAULT, key=0, value=crash), time_ns=real_ns)

    @property
    def operation_count(self) -> int:
        """The number of operations that have been invoked."""
        return len(self._builder.operations)

    def operations_since(self, count: int) -> tuple[Operation, ...]:
        """Return the operations that were invoked after an earlier `operation_count`."""
        with self._lock:
            return self._builder.operations[count:]

    def subhistory(self, key: Value) -> list[Operation]:
        """Return the operations on one key, in invocation order."""
        with self._lock:
            return [self._builder.operations[row] for row in self._rows_by_key.get(key, ())]

    def snapshot(self) -> History:
        """Return the whole history. It is valid until the next event."""
        with self._lock:
            return self._builder.finish()
