"""Reads a history, of cutheal or of anybody: the format stands in `cutheal.harness.history`.

Invariant: it is a history from its first line to its last, or a `BadHistory` says in one line where it is
not; only half a last line, as a killed writer leaves it, is left out and said.
"""

import sys
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from cutheal.harness.checkers.operation import ABSENT, BadOperation, Outcome, Value, frozen
from cutheal.harness.history import NEMESIS, BadHistory, FaultLines, History, Json, Kind, forms, others
from cutheal.harness.history.table import OperationTable
from cutheal.text_files import UnreadableFile, text_lines

LOOK_EVERY = 10_000
"""Lines between two calls of `watch`."""

_OUTCOMES = {Kind.OK.value: Outcome.OK, Kind.FAIL.value: Outcome.FAIL, Kind.INFO.value: Outcome.INFO}
_KINDS = frozenset(Kind)
_NAMES = (int, str)
"""What a process may be; the type itself is looked at, for True is an instance of int."""

_MISTAKES = (BadOperation, OverflowError, RecursionError)

_PLAIN = frozenset({str, int, type(None), type(ABSENT)})

Fields = Mapping[str, Json]


def read_history(path: Path, watch: Callable[[int], None] = lambda _: None) -> History:
    """Read a history from a file, in any form that `cutheal.harness.history.forms` knows.

    Args:
        path: of the file, or of a folder in which etcd's robustness tests keep one for each client.
        watch: called now and then with the number of lines read; what it raises ends the reading.

    Raises:
        BadHistory: it cannot be read, or a line is wrong.

    """
    reading, file = _Reading(), path
    try:
        for file in files_of_clients(path) or [path]:
            reading.take_all(text_lines(file), watch)
        history = reading.history()
    except UnreadableFile as error:
        raise BadHistory(str(error)) from None
    except BadHistory as error:
        raise BadHistory(f"{file}, {error}") from None
    read = others.read_of_another(history.operations) if reading.is_of_etcd and path.is_file() else None
    if read:
        raise BadHistory(
            f"{path}: expected the folder with the operations of all clients, got those of one: it has read "
            f"{read.result!r} of {read.key!r}, which another has written"
        )
    return history


def files_of_clients(folder: Path) -> list[Path]:
    """Return the files of a history that has one for each client."""
    return sorted(folder.glob("client-*/operations.json"))


class _Reading:
    """What was read so far."""

    def __init__(self) -> None:
        self._operations = OperationTable()
        self._whole: list[forms.WholeOperation] = []
        """Those that were written in one record each; they come in any order."""
        self._is_torn = False
        self.is_of_etcd = False
        self._faults = FaultLines()
        self._open: dict[str | int, int] = {}
        """Where the operation of each process stands that has one."""
        self._same: dict[Value, Value] = {}
        """One object for each key, however many lines name it."""
        self._index = -1
        self._time_ns = 0
        self._has_keys = False
        self._has_pairs = True
        """Whether each value is a pair so far, as [key, value] is where Jepsen tests many keys at once."""

    def take_all(self, lines: Iterable[str], watch: Callable[[int], None]) -> None:
        """Take the lines of a file."""
        are_whole = None
        try:
            for number, fields in forms.records(lines):
                if are_whole is None:
                    are_whole = forms.is_whole(fields)
                    self.is_of_etcd = are_whole and others.CLIENT in fields
                try:
                    if are_whole:
                        self._whole.append(forms.whole_operation(number, fields))
                    else:
                        self.take(fields)
                except _MISTAKES as error:
                    raise BadHistory(f"line {number}: {error}") from None
                if number % LOOK_EVERY == 0:
                    watch(number)
        except forms.TornLine:
            self._is_torn = True

    def take(self, fields: Json, operation: int | None = None) -> None:
        """Take the next event; a history has millions, so what is as expected is looked at once.

        Args:
            operation: to which it belongs; None: to the one that its process has.

        """
        if type(fields) is not dict:
            raise BadOperation(f"expected an object, got {str(fields)[:60]!r}")
        process: Json = fields.get("process")
        kind: Json = fields.get("type")
        f: Json = fields.get("f")
        if type(process) not in _NAMES or type(kind) is not str or type(f) is not str:
            process = _process(fields)
        if kind not in _KINDS:
            kind = kind.strip().lower()
        index, time_ns = fields.get("index"), fields.get("time_ns")
        if type(index) is not int or index <= self._index:
            index = self._next_index(fields)
        self._index = index
        if process == NEMESIS:
            time_ns = _optional(fields, "time_ns", _optional(fields, "time", self._time_ns))
            self._faults.take(kind, f, fields.get("key"), fields.get("value"), time_ns)
            return
        if type(time_ns) is not int or time_ns < self._time_ns:
            time_ns = self._next_time(fields)
        self._time_ns = time_ns
        if kind == Kind.INVOKE:
            self._begin(sys.intern(str(process)), sys.intern(f), fields, operation)
        elif kind in _OUTCOMES:
            self._end(str(process), f, _OUTCOMES[kind], fields, operation)
        else:
            raise BadOperation(f"type: expected one of {', '.join(Kind)}, got {kind!r}")

    def history(self) -> History:
        """Return all of it: what was never ended is unknown."""
        for line, operation, fields in forms.events_of(self._whole):
            try:
                self.take(fields, operation)
            except _MISTAKES as error:
                raise BadHistory(f"line {line}: {error}") from None
        if self._has_pairs and not self._has_keys:
            self._operations.split_values()
        self._operations.fill_in_nulls()
        return History(
            operations=self._operations,
            faults=self._faults.spans(),
            is_torn=self._is_torn,
            pace=self._faults.pace,
        )

    def _next_index(self, fields: Fields) -> int:
        index = _optional(fields, "index", self._index + 1)
        if index <= self._index:
            raise BadOperation(f"index: expected more than {self._index}, got {index}")
        return index

    def _next_time(self, fields: Fields) -> int:
        if "time" in fields and "time_ns" not in fields:
            # Of Jepsen, whose threads look at the clock before they write.
            return _optional(fields, "time", self._time_ns)
        time_ns = _optional(fields, "time_ns", self._time_ns)
        if time_ns < self._time_ns:
            raise BadOperation(
                f"time_ns: expected at least {self._time_ns}, as in the line before, got {time_ns}"
            )
        return time_ns

    def _begin(self, process: str, f: str, fields: Fields, operation: int | None) -> None:
        doer = process if operation is None else operation
        if doer in self._open:
            running = self._operations[self._open[doer]].invoked
            raise BadOperation(
                f"process {process} invokes {f!r}: expected an end of its operation "
                f"of index {running} before, be it an info"
            )
        key, value = self._key(fields), _value(fields, "value")
        if (key is not ABSENT) != self._has_keys and self._operations:
            raise BadOperation("key: expected in each operation or in none")
        self._has_keys = key is not ABSENT
        self._has_pairs = self._has_pairs and _is_pair(value) and (f != "cas" or _is_pair(value[1]))
        self._has_pairs = self._has_pairs and not (f == "txn" and isinstance(value[0], tuple))
        node = sys.intern(str(fields.get("node", "")))
        self._open[doer] = self._operations.begin(
            process, f, key, value, index=self._index, time_ns=self._time_ns, node=node
        )

    def _end(self, process: str, f: str, outcome: Outcome, fields: Fields, operation: int | None) -> None:
        place = self._open.pop(process if operation is None else operation, None)
        if place is None:
            raise BadOperation(f"process {process} ends {f!r}: expected an invoke of it before")
        begun = self._operations.call(place)
        key = self._key(fields) if "key" in fields else begun[1]
        if (f, key) != begun:
            raise BadOperation(
                f"process {process} ends {f!r} on {key!r}: expected {begun[0]!r} on {begun[1]!r}, as invoked"
            )
        result = _value(fields, "value") if outcome is Outcome.OK else None
        self._has_pairs = self._has_pairs and (outcome is not Outcome.OK or _is_pair(result))
        self._operations.end(place, outcome, result, index=self._index, time_ns=self._time_ns)
        if "node" in fields or "error" in fields:
            self._operations.explain(
                place, node=str(fields.get("node", "")), error=str(fields.get("error", ""))
            )

    def _key(self, fields: Fields) -> Value:
        key = _value(fields, "key")
        return self._same.setdefault(key, key)


def _process(fields: Fields) -> int | str:
    """Return who does it; where a table or a calculation wrote the history, 3 may be 3.0.

    Raises BadOperation.
    """
    for name, types, expected in (
        ("process", _NAMES, "a number or a name"),
        ("type", (str,), f"one of {', '.join(Kind)}"),
        ("f", (str,), "what was done, such as read"),
    ):
        value = _whole(_present(fields, name))
        if type(value) not in types:
            raise BadOperation(f"{name}: expected {expected}, got {_shown(value)}")
    process: int | str = _whole(fields["process"])
    return process


def _optional(fields: Fields, name: str, otherwise: int) -> int:
    """Return a whole number, or what holds without one."""
    value = _whole(_present(fields, name))
    if value is ABSENT or value is None:
        return otherwise
    if type(value) is str and value.isdecimal():
        return int(value)
    if type(value) is not int:
        raise BadOperation(f"{name}: expected a whole number, got {_shown(value)}")
    return value


def _whole(value: Json) -> Json:
    """Return a number without its `.0`."""
    return int(value) if type(value) is float and value.is_integer() else value


def _present(fields: Fields, name: str) -> Json:
    """Return what a field holds, or ABSENT. Raises BadOperation."""
    if name in fields:
        return fields[name]
    forms.refuse_misspelled(name, [other for other in fields if other not in forms.FIELDS])
    return ABSENT


def _value(fields: Fields, name: str) -> Json:
    """Return a field as it can be compared and hashed."""
    value = fields[name] if name in fields else _present(fields, name)
    return value if type(value) in _PLAIN else frozen(value)


def _is_pair(value: Value) -> bool:
    return isinstance(value, tuple) and len(value) == 2


def _shown(value: Json) -> str:
    return "nothing" if value is ABSENT else repr(value)[:60]
