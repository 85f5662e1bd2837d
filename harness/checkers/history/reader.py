"""Reads a history that cutheal or another tool wrote. The package's docstring describes the events.

Either the whole file is valid, or a one-line `BadHistory` says where it is not. The one exception is an
incomplete last line, which a killed writer leaves behind. It is ignored, and `History.is_torn` is set.
"""

import sys
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from cutheal.files.text_files import UnreadableFile, text_lines
from cutheal.harness.checkers.history import (
    DATA_LOSS,
    FAULT,
    NEMESIS,
    BadHistory,
    History,
    Json,
    Kind,
    etcd,
    formats,
    intervals,
)
from cutheal.harness.checkers.history.fault_events import FaultEvents
from cutheal.harness.checkers.history.field_names import EVENT_FIELDS, reject_misspelling
from cutheal.harness.checkers.history.limits import EXCERPT_LENGTH, MAX_SIZE_MIB, parse_integer
from cutheal.harness.checkers.history.table import OperationTable
from cutheal.harness.checkers.history.unreplicated import rows_that_may_be_lost
from cutheal.harness.checkers.operation import ABSENT, BadOperation, Outcome, Value, frozen

PROGRESS_INTERVAL = 10_000
"""The number of lines between two calls of `watch`."""

_OUTCOMES = {Kind.OK.value: Outcome.OK, Kind.FAIL.value: Outcome.FAIL, Kind.INFO.value: Outcome.INFO}
_KINDS = frozenset(Kind)
_PROCESS_TYPES = (int, str)
"""These are compared with `type()`, because `isinstance` would accept True as an integer."""

_HASHABLE_TYPES = frozenset({str, int, type(None), type(ABSENT)})
_RECENT_PARTS_MAX = 10_000
_INPUT_ERRORS = (BadOperation, OverflowError, RecursionError)

Event = Mapping[str, Json]


def read_history(path: Path, watch: Callable[[int], None] = lambda _: None) -> History:
    """Read a history in JSON, EDN or Jepsen's log format.

    Example:
        history = read_history(Path("history.jsonl"))
        require(check_linearizable(history.operations, MODELS["map"]))

    Args:
        path: The file, or a directory in which etcd's robustness tests keep one file per client.
        watch: Called periodically with the number of lines read. It can raise an exception to stop reading.

    Raises:
        BadHistory: The file cannot be read or exceeds a limit, or a line is invalid.
    """
    builder, file = HistoryBuilder(), path
    try:
        for file in etcd_client_files(path) or [path]:
            builder.add_lines(text_lines(file, max_mib=MAX_SIZE_MIB), watch)
        history = builder.finish()
    except UnreadableFile as error:
        raise BadHistory(str(error)) from None
    except BadHistory as error:
        raise BadHistory(f"{file}, {error}") from None
    if builder.is_from_etcd and path.is_file() and (read := etcd.find_foreign_read(history.operations)):
        raise BadHistory(
            f"{path}: expected the directory with the operations of all clients, got those of one: it read "
            f"{read.result!r} from {read.key!r}, which another client wrote"
        )
    return history


def etcd_client_files(directory: Path) -> list[Path]:
    """Return the per-client files of a run of etcd's robustness tests."""
    return sorted(directory.glob("client-*/operations.json"))


class HistoryBuilder:
    """Validates events, and pairs each invocation with its completion."""

    def __init__(self) -> None:
        self.is_from_etcd = False
        self.operations = OperationTable()
        self._faults = FaultEvents()
        self._intervals: list[intervals.Interval] = []
        """Interval records may come in any order, so they become events only at the end."""
        self._pending: dict[str | int, int] = {}
        """The row of each incomplete operation, by its process or by the index of its interval."""
        self._interned_keys: dict[Value, Value] = {}
        self._recent_parts: dict[Value, Value] = {}
        self._unreplicated_rows: list[int] = []
        self._index = -1
        self._time_ns = 0
        self._is_torn = False
        self._has_keys = False
        self._all_values_are_pairs = True
        """Jepsen's tests of independent keys have no `key` field. Each value is [key, value] instead."""

    def add_lines(self, lines: Iterable[str], watch: Callable[[int], None]) -> None:
        """Process the lines of one file. Its first record decides whether it has events or intervals."""
        has_intervals = None
        try:
            for line_number, record in formats.records(lines):
                if has_intervals is None:
                    has_intervals = intervals.is_interval(record)
                    self.is_from_etcd = has_intervals and etcd.CLIENT_FIELD in record
                try:
                    if has_intervals:
                        self._intervals.append(intervals.parse_interval(line_number, record))
                    else:
                        self.add_event(record)
                except _INPUT_ERRORS as error:
                    raise BadHistory(f"line {line_number}: {error}") from None
                if line_number % PROGRESS_INTERVAL == 0:
                    watch(line_number)
        except formats.TornLine:
            self._is_torn = True

    def finish(self) -> History:
        """Return the history. Operations that were never completed are indeterminate."""
        for line_number, interval, event in intervals.events_of(self._intervals):
            try:
                self.add_event(event, interval)
            except _INPUT_ERRORS as error:
                raise BadHistory(f"line {line_number}: {error}") from None
        if self._all_values_are_pairs and not self._has_keys:
            self.operations.split_key_value_pairs()
        self.operations.default_missing_values()
        faults = self._faults.spans()
        if self._unreplicated_rows:
            at_risk = rows_that_may_be_lost(self._unreplicated_rows, self.operations, faults)
            self.operations.rows_that_may_be_lost = at_risk
        return History(
            operations=self.operations,
            faults=faults,
            is_torn=self._is_torn,
            pace=self._faults.pace,
            promises=self._faults.promises,
            losses=tuple(self._faults.losses),
            wipes=tuple(self._faults.wipes),
            replica_changes=tuple(self._faults.replica_changes),
        )

    def add_event(self, event: Json, interval: int | None = None) -> None:
        """Process one event. `interval` identifies its operation; by default its process does.

        This runs millions of times, so each field gets one cheap test, and only odd ones take a slow path.
        """
        if type(event) is not dict:
            raise BadOperation(f"expected an object, got {str(event)[:EXCERPT_LENGTH]!r}")
        process: Json = event.get("process")
        kind: Json = event.get("type")
        f: Json = event.get("f")
        if type(process) not in _PROCESS_TYPES or type(kind) is not str or type(f) is not str:
            _check_required_fields(event)
            process = _normalize_number(process)
        if kind not in _KINDS:
            kind = kind.strip().lower()
        index, time_ns = event.get("index"), event.get("time_ns")
        if type(index) is not int or index <= self._index:
            index = self._next_index(event)
        self._index = index
        if process == NEMESIS:
            # Without any times, only the order of the lines says which operations an event concerns.
            default_ns = self._time_ns or (index if f in (FAULT, DATA_LOSS) else 0)
            time_ns = _optional_integer(event, "time_ns", _optional_integer(event, "time", default_ns))
            self._faults.add(kind, f, event, time_ns)
            return
        if type(time_ns) is not int or time_ns < self._time_ns:
            time_ns = self._next_time(event)
        self._time_ns = time_ns
        if kind == Kind.INVOKE:
            self._invoke(sys.intern(str(process)), sys.intern(f), event, interval)
        elif kind in _OUTCOMES:
            self._complete(str(process), f, _OUTCOMES[kind], event, interval)
        else:
            raise BadOperation(f"type: expected one of {', '.join(Kind)}, got {kind!r}")

    def _next_index(self, event: Event) -> int:
        index = _optional_integer(event, "index", self._index + 1)
        if index <= self._index:
            raise BadOperation(f"index: expected more than {self._index}, got {index}")
        return index

    def _next_time(self, event: Event) -> int:
        if "time" in event and "time_ns" not in event:
            # Jepsen's times may go back, because its threads read the clock before they append.
            return _optional_integer(event, "time", self._time_ns)
        time_ns = _optional_integer(event, "time_ns", self._time_ns)
        if time_ns < self._time_ns:
            raise BadOperation(
                f"time_ns: expected at least {self._time_ns}, as in the line before, got {time_ns}"
            )
        return time_ns

    def _invoke(self, process: str, f: str, event: Event, interval: int | None) -> None:
        owner = process if interval is None else interval
        if owner in self._pending:
            pending_index = self.operations[self._pending[owner]].invoked
            raise BadOperation(
                f"process {process} invokes {f!r} while its operation at index {pending_index} is pending; "
                "complete that one first, with info if its outcome is unknown"
            )
        key, value = self._key(event), self._value(f, event)
        has_key = key is not ABSENT
        if has_key != self._has_keys and self.operations:
            raise BadOperation("key: expected in each operation or in none")
        self._has_keys = has_key
        self._all_values_are_pairs = self._all_values_are_pairs and _is_key_value_pair(f, value)
        node = sys.intern(str(event.get("node", "")))
        self._pending[owner] = self.operations.invoke(
            process, f, key, value, index=self._index, time_ns=self._time_ns, node=node
        )

    def _complete(self, process: str, f: str, outcome: Outcome, event: Event, interval: int | None) -> None:
        row = self._pending.pop(process if interval is None else interval, None)
        if row is None:
            raise BadOperation(f"process {process} ends {f!r}: expected an invoke of it before")
        invoked_f, invoked_key = self.operations.function_and_key(row)
        key = self._key(event) if "key" in event else invoked_key
        if (f, key) != (invoked_f, invoked_key):
            raise BadOperation(
                f"process {process} ends {f!r} on {key!r}: "
                f"expected {invoked_f!r} on {invoked_key!r}, as invoked"
            )
        result = None
        if outcome is Outcome.OK:
            result = self._value(f, event)
            self._all_values_are_pairs = self._all_values_are_pairs and _is_pair(result)
        self.operations.complete(row, outcome, result, index=self._index, time_ns=self._time_ns)
        if "node" in event or "error" in event:
            self.operations.annotate(row, node=str(event.get("node", "")), error=str(event.get("error", "")))
        if "served_by" in event:
            self.operations.set_served_by(row, sys.intern(str(event["served_by"])))
        if event.get("unreplicated") is True:
            self._unreplicated_rows.append(row)

    def _value(self, f: str, event: Event) -> Value:
        value: Value = _hashable_field(event, "value")
        if f != "txn":
            return value
        if len(self._recent_parts) > _RECENT_PARTS_MAX:
            self._recent_parts.clear()
        return self._shared(value)

    def _shared(self, value: Value) -> Value:
        """Reuse the equal parts of recent transactions, whose keys, steps and elements repeat many times."""
        if type(value) is tuple:
            known = self._recent_parts.get(value)
            if known is not None:
                return known
            value = tuple(map(self._shared, value))
        return self._recent_parts.setdefault(value, value)

    def _key(self, event: Event) -> Value:
        key = _hashable_field(event, "key")
        return self._interned_keys.setdefault(key, key)


def _check_required_fields(event: Event) -> None:
    for name, types, expected in (
        ("process", _PROCESS_TYPES, "a number or a name"),
        ("type", (str,), f"one of {', '.join(Kind)}"),
        ("f", (str,), "the name of a function, such as read"),
    ):
        value = _normalize_number(_field(event, name))
        if type(value) not in types:
            raise BadOperation(f"{name}: expected {expected}, got {_excerpt(value)}")


def _optional_integer(event: Event, name: str, default: int) -> int:
    value = _normalize_number(_field(event, name))
    if value is ABSENT or value is None:
        return default
    if type(value) is str and value.isdecimal():
        return parse_integer(value)
    if type(value) is not int:
        raise BadOperation(f"{name}: expected an integer, got {_excerpt(value)}")
    return value


def _normalize_number(value: Json) -> Json:
    """Convert 3.0 to 3. Spreadsheets and data frames write integers that way."""
    return int(value) if type(value) is float and value.is_integer() else value


def _field(event: Event, name: str) -> Json:
    """Return the value of a field, or ABSENT. Raise BadOperation if the field seems to be misspelled."""
    if name in event:
        return event[name]
    reject_misspelling(name, [other for other in event if other not in EVENT_FIELDS])
    return ABSENT


def _hashable_field(event: Event, name: str) -> Json:
    value = event[name] if name in event else _field(event, name)
    return value if type(value) in _HASHABLE_TYPES else frozen(value)


def _is_pair(value: Value) -> bool:
    return isinstance(value, tuple) and len(value) == 2


def _is_key_value_pair(f: str, value: Json) -> bool:
    """Return whether an argument is [key, value], and not [old, new] or a transaction with two steps."""
    if not _is_pair(value):
        return False
    if f == "cas":
        return _is_pair(value[1])
    return not (f == "txn" and isinstance(value[0], tuple))


def _excerpt(value: Json) -> str:
    return "nothing" if value is ABSENT else repr(value)[:EXCERPT_LENGTH]
