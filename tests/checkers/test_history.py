"""Writing and reading histories: round trips, killed writers, and errors for invalid files."""

import json
import os
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from cutheal.harness.checkers import MODELS, Operation, Outcome, Verdict, check_linearizable
from cutheal.harness.checkers.history import BadHistory, Call, HistoryClosed, HistoryWriter, Kind
from cutheal.harness.checkers.history.reader import read_history
from tests.checkers.histories import read_lines

VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=3), inner, max_size=3),
    max_leaves=5,
)


def line(index: int, process: object, kind: str, f: str = "write", **more: Any) -> str:
    fields = {"index": index, "process": process, "type": kind, "f": f, "key": "k", "time_ns": 10 * index}
    return json.dumps(fields | more)


def test_every_outcome_and_a_missing_completion_are_read_back(tmp_path: Path) -> None:
    with HistoryWriter(tmp_path / "history.jsonl") as writer:
        for process, kind in enumerate((Kind.OK, Kind.FAIL, Kind.INFO, None)):
            call = Call(f="write", key="k", value=process)
            writer.write(process, Kind.INVOKE, call, node="s1")
            if kind is not None:
                writer.write(process, kind, call, error="" if kind is Kind.OK else "503 no leader")
    history = read_history(tmp_path / "history.jsonl")
    assert [
        (operation.process, operation.value, operation.outcome, operation.node, operation.error)
        for operation in history.operations
    ] == [
        ("0", 0, Outcome.OK, "s1", ""),
        ("1", 1, Outcome.FAIL, "s1", "503 no leader"),
        ("2", 2, Outcome.INFO, "s1", "503 no leader"),
        ("3", 3, Outcome.INFO, "s1", ""),
    ]
    assert [operation.returned for operation in history.operations] == [1, None, None, None]
    assert history.count(Outcome.INFO) == 2
    assert history.count(Outcome.OK, "read") == 0
    assert history.in_flight(history.operations[3].invoked_ns) == 1


def test_fault_times_may_precede_earlier_lines_and_may_have_no_end(tmp_path: Path) -> None:
    with HistoryWriter(tmp_path / "history.jsonl") as writer:
        writer.write(0, Kind.INVOKE, Call(f="read", key="k"))
        for number, description in ((1, "isolate s1 (blackhole)"), (2, "s2 killed")):
            writer.write(
                "nemesis", Kind.INVOKE, Call(f="fault", key=number, value=description), time_ns=number
            )
        writer.write("nemesis", Kind.OK, Call(f="fault", key=1), time_ns=7)
        writer.write(0, Kind.OK, Call(f="read", key="k", value=[1, {"a": 2}]))
    history = read_history(tmp_path / "history.jsonl")
    assert [(span.description, span.since_ns, span.until_ns) for span in history.faults] == [
        ("isolate s1 (blackhole)", 1, 7),
        ("s2 killed", 2, None),
    ]
    assert [operation.result for operation in history.operations] == [(1, frozenset({("a", 2)}))]


@settings(max_examples=25, deadline=None, derandomize=True, suppress_health_check=[HealthCheck.too_slow])
@given(VALUES, VALUES)
def test_any_json_value_can_be_a_key_or_a_result(key: Any, value: Any) -> None:
    lines = [line(0, 0, "invoke", "read", key=key), line(1, 0, "ok", "read", key=key, value=value)]
    (operation,) = read_lines(lines).operations
    assert isinstance(operation, Operation)
    assert hash(operation.key) is not None
    assert hash(operation.result) is not None


LINES = st.lists(
    st.fixed_dictionaries(
        {
            "index": st.integers(0, 9) | VALUES,
            "process": st.sampled_from([0, 1, "nemesis"]) | VALUES,
            "type": st.sampled_from([*Kind]) | VALUES,
            "f": st.sampled_from(["read", "write"]) | VALUES,
            "key": VALUES,
            "value": VALUES,
            "time_ns": st.integers(0, 9) | VALUES,
        }
    ),
    max_size=6,
)


@settings(max_examples=50, deadline=None, derandomize=True, suppress_health_check=[HealthCheck.too_slow])
@given(LINES)
def test_arbitrary_events_are_read_or_rejected_in_one_line(lines: list[dict[str, Any]]) -> None:
    problem = ""
    try:
        read_lines(map(json.dumps, lines))
    except BadHistory as error:
        problem = str(error)
    assert "\n" not in problem
    assert not problem or problem.startswith("line ")


def test_concurrent_writers_produce_consecutive_indexes(tmp_path: Path) -> None:
    with HistoryWriter(tmp_path / "history.jsonl") as writer:

        def work(process: int) -> None:
            for value in range(50):
                call = Call(f="write", key=f"k{process % 3}", value=value)
                writer.write(process, Kind.INVOKE, call)
                writer.write(process, Kind.OK, call)

        threads = [threading.Thread(target=work, args=(process,)) for process in range(20)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    lines = (tmp_path / "history.jsonl").read_text().splitlines()
    assert [json.loads(text)["index"] for text in lines] == list(range(2000))
    assert read_history(tmp_path / "history.jsonl").count(Outcome.OK) == 1000


KILLED = """
import os, signal, sys
from pathlib import Path
from cutheal.harness.checkers.history import Call, HistoryWriter, Kind
writer = HistoryWriter(Path(sys.argv[1]))
for value in range(30):
    writer.write(0, Kind.INVOKE, Call(f="write", key="k", value=value))
    writer.write(0, Kind.OK, Call(f="write", key="k", value=value))
os.kill(os.getpid(), signal.SIGKILL)
"""


def test_a_killed_writer_loses_no_completed_write(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    subprocess.run([sys.executable, "-c", KILLED, str(path)], check=False, env=os.environ)
    assert read_history(path).count(Outcome.OK) == 30


def test_only_a_torn_last_line_is_tolerated(tmp_path: Path) -> None:
    """A power loss can leave half a last line. Anywhere else, or as the only line, that is an error."""
    path = tmp_path / "history.jsonl"
    whole, half = line(0, 0, "invoke") + "\n", line(1, 0, "ok")[:20]
    path.write_text(whole + half)
    history = read_history(path)
    assert (history.is_torn, [operation.outcome for operation in history.operations]) == (
        True,
        [Outcome.INFO],
    )
    for text in (half + "\n" + whole, half, whole + "ends here"):
        path.write_text(text)
        with pytest.raises(BadHistory) as problem:
            read_history(path)
        assert str(problem.value).startswith(f"{path}, line ")


@pytest.mark.parametrize(("wrote", "saw"), [(True, 1), (False, 0), ({"a": 1}, [["a", 1]]), ("1", 1)])
def test_values_that_python_equates_but_json_does_not_are_distinct(wrote: object, saw: object) -> None:
    written = [line(0, 0, "invoke", value=wrote), line(1, 0, "ok", value=wrote)]
    read = [line(2, 0, "invoke", "read"), line(3, 0, "ok", "read", value=saw)]
    history = read_lines([*written, *read])
    assert check_linearizable(history.operations, MODELS["register"]).verdict is Verdict.NO


def test_an_empty_file_is_an_empty_history(tmp_path: Path) -> None:
    (tmp_path / "history.jsonl").touch()
    assert len(read_history(tmp_path / "history.jsonl").operations) == 0
    assert len(read_lines(["", ""]).operations) == 0


@pytest.mark.parametrize(
    ("lines", "line_number", "cause"),
    [
        (["[" * 100_000], 1, "nested"),
        ([line(0, 0, "invoke", value=json.loads("[" * 600 + "]" * 600)), line(1, 0, "ok")], 1, "nested"),
        (["{]"], 1, "{]"),
        (["[1]"], 1, "'1'"),
        (["time,process"], 1, "time,process"),
        ([line(0, 0, "invoke", val=3)], 1, "'val'"),
        ([line(0, 0, "invoke", time_ns=2**70)], 1, "int"),
        (["{}"], 1, "process"),
        ([line(0, 0, "invoked")], 1, "invoked"),
        ([line(0, None, "invoke")], 1, "process"),
        ([line(0, 0, "invoke", time_ns="now")], 1, "now"),
        ([line(0, 0, "invoke", f=3)], 1, "f: "),
        ([line(0, 0, "ok")], 1, "process 0"),
        ([line(0, 0, "invoke"), line(1, 0, "invoke", "read")], 2, "index 0"),
        ([line(0, 0, "invoke"), line(1, 0, "ok", "read")], 2, "'read'"),
        ([line(3, 0, "invoke"), line(3, 0, "ok")], 2, "index"),
        ([line(0, 0, "invoke", time_ns=5), line(1, 0, "ok", time_ns=4)], 2, "time_ns"),
        ([line(0, "nemesis", "ok", "fault", key=1)], 1, "fault 1"),
        (['{"process": 0, "f": "write", "start": 5, "end": 4}'], 1, "end: "),
        (['{"process": 0, "f": "write", "start": "noon", "end": 4}'], 1, "noon"),
        (['{"process": 0, "f": "write", "start": 1e400, "end": 4}'], 1, "1E+400"),
        (['{"process": 0, "f": "write", "start": null, "end": 4}'], 1, "start: "),
        (['{"process": 0, "f": "read", "kye": 1, "start": 1, "end": 2}'], 1, "'kye'"),
        (['{"process": 0, "f": "read", "Value": 1, "start": 1, "end": 2}'], 1, "'Value'"),
        (['{"process": 0, "f": "read", "value": 1, "start": 1, "ende": 2}'], 1, "'ende'"),
        (["[{"], 1, ""),
        (['[{"f": }]'], 1, ""),
        (["[1,]"], 1, ""),
        (["{:f :read"], 1, "'}'"),
        (["{:f}"], 1, ""),
    ],
)
def test_an_invalid_line_is_reported_with_its_number_and_cause(
    lines: list[str], line_number: int, cause: str
) -> None:
    with pytest.raises(BadHistory) as problem:
        read_lines(lines)
    message = str(problem.value)
    assert message.startswith(f"line {line_number}: ")
    assert cause in message
    assert "\n" not in message


def test_a_closed_history_cannot_be_written_or_reopened(tmp_path: Path) -> None:
    with HistoryWriter(tmp_path / "history.jsonl") as writer:
        pass
    with pytest.raises(HistoryClosed):
        writer.write(0, Kind.INVOKE, Call(f="read"))
    with pytest.raises(FileExistsError):
        HistoryWriter(tmp_path / "history.jsonl")
