"""Histories of other tools: Jepsen's files and logs, Porcupine's, etcd's, and JSON in every layout."""

import json
import math
import re
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from cutheal.harness.checkers import MODELS, BadOperation, Verdict, check_linearizable
from cutheal.harness.checkers.history import BadHistory, History
from cutheal.harness.checkers.history.edn import edn_value
from cutheal.harness.checkers.history.reader import read_history
from cutheal.harness.checkers.operation import ABSENT
from cutheal.harness.cli import main
from tests.checkers.histories import read_lines

EVENTS = [
    {"process": 0, "type": "invoke", "f": "write", "value": "a", "time": 10, "index": 0},
    {"process": 0, "type": "ok", "f": "write", "value": "a", "time": 20, "index": 1},
    {"process": 1, "type": "invoke", "f": "read", "value": None, "time": 30, "index": 2},
    {"process": 1, "type": "ok", "f": "read", "value": None, "time": 40, "index": 3},
]
"""A read that misses a completed write."""


INTERVALS = [
    {"process": 0, "f": "write", "key": None, "value": "a", "start": 10, "end": 20},
    {"process": 1, "f": "read", "key": None, "value": None, "start": 30, "end": 40},
]
"""The same two operations as interval records."""


def edn(event: dict[str, object]) -> str:
    pairs = [
        f":{name} {f':{value}' if name in ('type', 'f') else json.dumps(value).replace('null', 'nil')}"
        for name, value in event.items()
    ]
    return f"{{{', '.join(pairs)}}}"


def logged(event: dict[str, object]) -> str:
    value = json.dumps(event["value"]).replace("null", "nil")
    return f"INFO  jepsen.util - {event['process']}\t:{event['type']}\t:{event['f']}\t{value}"


LINES = "\n".join(map(json.dumps, EVENTS))
FORMATS = {
    "an object a line": LINES,
    "in another case": LINES.replace('"invoke"', '"INVOKE"').replace('"ok"', '" Ok "'),
    "an array in one line": json.dumps(EVENTS),
    "an array, an event a line": "[\n" + LINES.replace("\n", ",\n") + "\n]\n",
    "an array, indented": json.dumps(EVENTS, indent=2),
    "objects, indented": "\n".join(json.dumps(event, indent=2) for event in EVENTS),
    "EDN, a map a line": "\n".join(map(edn, EVENTS)),
    "EDN in a vector": "[" + "\n ".join(map(edn, EVENTS)) + "]\n",
    "EDN with tags": "\n".join(f"#jepsen.history.Op{edn(event)}" for event in EVENTS),
    "a log": "\n".join(["INFO  jepsen.core - starting", *map(logged, EVENTS)]),
    "intervals, a line each": "\n".join(map(json.dumps, INTERVALS)),
    "intervals, in another order": "\n".join(map(json.dumps, reversed(INTERVALS))),
    "intervals, in an object": json.dumps({"version": 1, "operations": INTERVALS}),
    "intervals, in an object, indented": json.dumps({"operations": INTERVALS}, indent=2),
    "intervals, in an object, a line each": json.dumps({"operations": INTERVALS})
    .replace("[{", "[\n{")
    .replace("}, ", "},\n"),
    "intervals, numbers as strings": re.sub(r"(\d\d)", r'"\1"', json.dumps(INTERVALS)),
    "intervals, with other names": json.dumps(INTERVALS)
    .replace("start", "invoked_at")
    .replace("end", "returned_at"),
    "intervals, each time in a unit of its own": json.dumps(INTERVALS)
    .replace('"start": 10, "end": 20', '"start_ms": 10, "end_s": 0.02')
    .replace('"start": 30, "end": 40', '"start_us": 30000, "end_ns": 40000000'),
    "intervals, in seconds": re.sub(r"(\d)0", r"0.\1", json.dumps(INTERVALS)),
}


@pytest.mark.parametrize("file_format", FORMATS)
def test_every_format_yields_the_same_operations_in_time_order(file_format: str) -> None:
    history = read_lines(FORMATS[file_format].splitlines())
    assert [(entry.process, entry.f, entry.result, entry.outcome) for entry in history.operations] == [
        ("0", "write", "a", "ok"),
        ("1", "read", None, "ok"),
    ]
    assert check_linearizable(history.operations, MODELS["register"]).verdict is Verdict.NO


def read(*lines: str) -> History:
    return read_lines(lines)


def test_jepsen_key_value_pairs_are_split() -> None:
    """With independent keys, Jepsen writes [key value], and [key [old new]] for a compare-and-set."""
    history = read(
        "{:process 0, :type :invoke, :f :write, :value [7 1]}",
        "{:process 0, :type :ok, :f :write, :value [7 1]}",
        "{:process 0, :type :invoke, :f :cas, :value [7 [1 2]]}",
        "{:process 0, :type :ok, :f :cas, :value [7 [1 2]]}",
        "{:process 1, :type :invoke, :f :read, :value [7 nil]}",
        "{:process 1, :type :ok, :f :read, :value [7 2]}",
    )
    assert [(entry.key, entry.value, entry.result) for entry in history.operations] == [
        (7, 1, 1),
        (7, (1, 2), (1, 2)),
        (7, None, 2),
    ]


def test_cas_arguments_and_stored_pairs_are_not_split() -> None:
    cas = (
        "{:process 0, :type :invoke, :f :cas, :value [1 2]}",
        "{:process 0, :type :fail, :f :cas, :value [1 2]}",
    )
    assert [entry.value for entry in read(*cas).operations] == [(1, 2)]
    pair = "{:process 0, :type :%s, :f :%s, :value %s}"
    written = [pair % ("invoke", "write", "[3 4]"), pair % ("ok", "write", "[3 4]")]
    history = read(*written, pair % ("invoke", "read", "nil"), pair % ("ok", "read", "[3 4]"))
    assert [entry.key for entry in history.operations] == [ABSENT, ABSENT]


def test_jepsen_nemesis_actions_become_faults() -> None:
    """A fault lasts from the end of its action to the start of the action that ends it. `start` ends a
    `kill`.
    """
    nemesis = [
        ("start-partition", "[:isolated]"),
        ("kill", '"n1"'),
        ("start", "nil"),
        ("stop-partition", "nil"),
    ]
    lines = [
        f"{{:process :nemesis, :type :info, :f :{f}, :value {value}, :time {10 * index + end}}}"
        for index, (f, value) in enumerate(nemesis, start=1)
        for end in (0, 5)
    ]
    assert [(span.description, span.since_ns, span.until_ns) for span in read(*lines).faults] == [
        ('start-partition ["isolated"]', 15, 40),
        ('kill "n1"', 25, 30),
    ]


@pytest.mark.parametrize(
    ("name", "unit_ns"), [("start", 1), ("start_ns", 1), ("begin_ms", 1_000_000), ("startTime_us", 1_000)]
)
def test_the_name_of_a_time_field_gives_its_unit(name: str, unit_ns: int) -> None:
    (operation,) = read(f'{{"process": 0, "f": "write", "value": 1, "{name}": 12, "end": 15}}').operations
    assert operation.invoked_ns == 12 * unit_ns


def test_intervals_that_touch_are_concurrent() -> None:
    """One process may also have several intervals at once, and an interval may have no end."""
    entry = '{"process": "pool", "f": "%s", "value": %s, "start": %s, "end": %s}'
    lines = [entry % ("write", 1, 0, 10), entry % ("read", "null", 10, 20)]
    history = read('{"process": "pool", "f": "write", "value": 2, "start": 5}', *lines)
    assert [operation.outcome for operation in history.operations] == ["ok", "info", "ok"]
    assert check_linearizable(history.operations, MODELS["register"]).verdict is Verdict.YES
    later = read(lines[0], entry % ("read", "null", 11, 20))
    assert check_linearizable(later.operations, MODELS["register"]).verdict is Verdict.NO


def test_integers_may_be_written_as_floats_strings_or_null() -> None:
    event = '{"index": %s, "process": %s, "type": "%s", "f": "write", "key": 1.0, "value": 1, "time_ns": %s}'
    history = read(event % ("0.0", "3.0", "invoke", "null"), event % ('"1"', '"3"', "ok", "7.0"))
    assert [(entry.process, entry.returned, entry.returned_ns) for entry in history.operations] == [
        ("3", 1, 7)
    ]


def test_numbers_beyond_the_range_of_a_float_stay_distinct() -> None:
    event = '{"process": 0, "type": "%s", "f": "%s", "value": %s}'
    calls = [("invoke", "write", "1e400"), ("ok", "write", "1e400"), ("invoke", "read", "null")]
    for seen, verdict in (("1e500", Verdict.NO), ("10e399", Verdict.YES), ("Infinity", Verdict.NO)):
        history = read(*(event % entry for entry in (*calls, ("ok", "read", seen))))
        assert check_linearizable(history.operations, MODELS["register"]).verdict is verdict
    assert edn_value("[1e400 ##Inf]") == [Decimal("1e400"), math.inf]


def test_edn_is_parsed_into_json_values_or_rejected() -> None:
    text = r'[1 -2N 3.5M nil true :a/b "x \"y\"" sym \c #{1} (2) {:k {"t" 1}} #inst "2026" 1/3] ; the end'
    expected = [1, -2, 3.5, None, True, "a/b", 'x "y"', "sym", "c", [1], [2], {"k": {"t": 1}}, "2026", "1/3"]
    assert edn_value(text) == expected
    for broken in ("", "]", '"abc', "{:a}", "#_ 1"):
        with pytest.raises(BadOperation):
            edn_value(broken)


# ---- etcd's robustness tests: one directory per client, one record per request ----

Fields = dict[str, Any]
Record = tuple[Fields, Fields]
"""A request and its response."""


def put(value: str, key: str = "tea", lease: int = 0) -> Fields:
    return {"Type": "put-operation", "Put": {"Key": key, "Value": {"Value": value}, "LeaseID": lease}}


def found(**values: str) -> Fields:
    pairs = [{"Key": key, "Value": {"Value": value}, "ModRevision": 4} for key, value in values.items()]
    return {"KVs": pairs, "Count": len(pairs)}


def reads(start: str = "tea", end: str = "", revision: int = 0, **values: str) -> Record:
    request = {"Start": start, "End": end, "Limit": 0, "Revision": revision}
    return {"Type": "range", "Range": request}, {"Range": found(**values), "Revision": 4}


def transacts(*parts: Fields, otherwise: Fields | None = None, **response: Any) -> Record:
    branches = {"OperationsOnSuccess": parts, "OperationsOnFailure": [otherwise] if otherwise else None}
    answer = {"Txn": {"Failure": False, "Results": [{} for _ in parts]}, "Revision": 5}
    return {"Type": "txn", "Txn": {"Conditions": None, **branches}}, response or answer


def write_client(run: Path, client: int, *records: Record) -> Path:
    """Write the sequential requests of one client. Each client starts after the previous one has finished."""
    file = run / f"client-{client}" / "operations.json"
    file.parent.mkdir(parents=True)
    calls = range(1000 * client, 1000 * client + 10 * len(records), 10)
    response = [
        {"ClientId": client, "Input": request, "Call": call, "Output": answer, "Return": call + 5}
        for call, (request, answer) in zip(calls, records, strict=True)
    ]
    file.write_text("\n".join(json.dumps(entry, indent=2) for entry in response))
    return file


def verdict(history: History) -> Verdict:
    return check_linearizable(history.operations, MODELS["map"]).verdict


def test_etcd_client_files_are_read_together(tmp_path: Path) -> None:
    """A file that was copied out of its directory is refused if it reads other clients' writes, which would
    otherwise look like anomalies.
    """
    writer = write_client(tmp_path, 1, transacts(put("green"), put("none", "milk")))
    reader = write_client(
        tmp_path, 2, reads(tea="green"), reads("sugar"), reads("a", end="z", milk="none", tea="green")
    )
    history = read_history(tmp_path)
    assert [(entry.process, entry.f, entry.key, entry.result) for entry in history.operations] == [
        ("1", "write", "tea", "green"),
        ("1", "write", "milk", "none"),
        ("2", "read", "tea", "green"),
        ("2", "read", "sugar", None),
        ("2", "read", "milk", "none"),
        ("2", "read", "tea", "green"),
    ]
    assert verdict(history) is Verdict.YES
    assert main(["check", str(reader), "--model", "map"]) == 0
    assert verdict(read_history(writer.rename(tmp_path / "writer.json"))) is Verdict.YES
    with pytest.raises(BadHistory, match="'green' from 'tea'"):
        read_history(reader.rename(tmp_path / "reader.json"))


GREEN, BLACK = put("green"), put("black")
GONE = transacts({"Type": "delete-operation", "Delete": {"Key": "tea"}})
LOOK = {"Type": "range-operation", "Range": {"Start": "tea", "End": ""}}
OTHERWISE = {"Txn": {"Failure": True, "Results": [found(tea="green")]}, "Revision": 5}
LEASED = transacts(put("green", lease=7))
CHANGE_NO_KEY = [({"Type": kind}, {"Revision": 1}) for kind in ("leaseGrant", "compact", "leaseRevoke")]


@pytest.mark.parametrize(
    ("expected", "records"),
    [
        pytest.param("no", [transacts(GREEN), GONE, reads(tea="green")], id="a stale read"),
        pytest.param(
            "yes", [transacts(GREEN), GONE, reads(tea="green", revision=4)], id="a read of the past"
        ),
        pytest.param(
            "yes",
            [transacts(GREEN, otherwise=BLACK, Error="deadline exceeded"), reads(), reads(tea="black")],
            id="an indeterminate transaction may have taken either branch",
        ),
        pytest.param(
            "yes",
            [transacts(GREEN, otherwise=BLACK, Persisted=True), reads(), reads(tea="black")],
            id="so may a persisted transaction without a response",
        ),
        pytest.param(
            "yes",
            [transacts(GREEN), transacts(BLACK, otherwise=LOOK, **OTHERWISE), reads(tea="green")],
            id="a condition that did not hold",
        ),
        pytest.param(
            "yes",
            [*CHANGE_NO_KEY, LEASED, reads(tea="green"), reads()],
            id="a value with a lease may be gone",
        ),
        pytest.param(
            "no",
            [LEASED, reads(tea="green"), reads(), reads(tea="green")],
            id="an expired value does not return",
        ),
    ],
)
def test_etcd_requests_get_the_expected_verdict(tmp_path: Path, expected: str, records: list[Record]) -> None:
    write_client(tmp_path, 1, *records)
    assert verdict(read_history(tmp_path)) == expected


def test_records_that_only_resemble_etcds_are_rejected(tmp_path: Path) -> None:
    write_client(tmp_path, 1, ({"op": "get"}, {"value": "green"}))
    with pytest.raises(BadHistory, match=r"operations\.json, line \d+: "):
        read_history(tmp_path)
