"""Histories and bundles that exceed a limit are refused in one line, and those within the limits are read."""

import os
from pathlib import Path

import pytest

from cutheal.files.text_files import MAX_DIGITS, MIB
from cutheal.harness import cli
from cutheal.harness.checkers.history.limits import MAX_DEPTH, MAX_SIZE_MIB
from cutheal.harness.checkers.operation import MAX_VALUE_DEPTH
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.harness.report import node_logs, run_record
from tests.report.bundles import write_bundle

JSON_EVENT = '{"process": 1, "type": "TYPE", "f": "write", "value": VALUE}'
EDN_EVENT = "{:process 1, :type :TYPE, :f :write, :value VALUE}"
FORMATS = {
    "JSON Lines": ("", JSON_EVENT, "\n", "\n"),
    "a JSON array": ("[", JSON_EVENT, ",\n", "]"),
    "EDN": ("", EDN_EVENT, "\n", "\n"),
    "a Jepsen log": ("", "INFO jepsen.util - 1 :TYPE :write VALUE", "\n", "\n"),
}
"""The opening, the event, the separator and the ending of each format."""


def nested(depth: int) -> str:
    return "[" * depth + "]" * depth


def write_history(directory: Path, file_format: str, value: str) -> Path:
    opening, event, separator, ending = FORMATS[file_format]
    events = [event.replace("TYPE", kind).replace("VALUE", value) for kind in ("invoke", "ok")]
    path = directory / "history.jsonl"
    path.write_text(opening + separator.join(events) + ending)
    return path


def refusal(capsys: pytest.CaptureFixture[str], *arguments: object) -> str:
    assert cli.main(list(map(str, arguments))) == ExitCode.USAGE_ERROR
    (line,) = capsys.readouterr().err.splitlines()
    return line


@pytest.mark.parametrize("file_format", FORMATS)
@pytest.mark.parametrize(
    "value",
    [nested(150), nested(MAX_VALUE_DEPTH), "9" * MAX_DIGITS, f'"{"9" * 9000}{"[" * 9000}"'],
    ids=["depth 150", "maximum depth", "maximum digits", "digits and brackets in a string"],
)
def test_a_value_within_the_limits_is_checked_and_reported(
    file_format: str, value: str, tmp_path: Path
) -> None:
    history = write_history(tmp_path, file_format, value)
    assert cli.main(["check", str(history), "--model", "register"]) == ExitCode.OK
    assert cli.main(["report", str(tmp_path)]) == ExitCode.OK


@pytest.mark.parametrize("file_format", FORMATS)
@pytest.mark.parametrize(
    "value",
    [nested(MAX_VALUE_DEPTH + 1), nested(100_000), "9" * (MAX_DIGITS + 1), "0." + "9" * (MAX_DIGITS + 1)],
    ids=["one level too deep", "far too deep", "long integer", "long fraction"],
)
def test_a_value_beyond_a_limit_is_refused_in_one_line(
    file_format: str, value: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    history = write_history(tmp_path, file_format, value)
    message = refusal(capsys, "check", history, "--model", "register")
    assert f"{history}, line 1: " in message
    assert "limit" in message


@pytest.mark.parametrize("file_format", ["JSON Lines", "a JSON array"])
@pytest.mark.parametrize("depth", [MAX_DEPTH, 900, 1400, 9000])
def test_a_field_other_than_the_value_is_refused_at_any_depth_that_a_parser_accepts(
    file_format: str, depth: int, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    history = write_history(tmp_path, file_format, f'1, "error": {nested(depth)}')
    assert f"{MAX_DEPTH} levels" in refusal(capsys, "check", history, "--model", "register")


def test_an_oversized_history_is_refused_before_it_is_read(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    history = tmp_path / "history.jsonl"
    history.write_text("{invalid}\n" * 100)
    os.truncate(history, MAX_SIZE_MIB * MIB + 1)  # sparse
    message = refusal(capsys, "check", history, "--model", "register")
    assert str(history) in message
    assert "1024 GiB" in message


@pytest.mark.parametrize(
    "line",
    [
        '{"process": 1, "type": "invoke", "f": "write", "value": 1e99999999999999999999999}',
        '{"process": 1, "type": "invoke", "f": "write", "value": 1, "index": "DIGITS"}',
        '{"process": 1, "f": "write", "value": 1, "start": "DIGITS"}',
        '{"process": "nemesis", "type": "invoke", "f": "fault", "key": 1, "fault": {"kind": 5}}',
        r'{:process 1, :type :invoke, :f :write, :value "\q"}',
    ],
)
def test_a_malformed_field_is_refused_in_one_line(
    line: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    history = tmp_path / "history.jsonl"
    history.write_text(line.replace("DIGITS", "9" * (MAX_DIGITS + 1)) + "\n")
    assert f"{history}, line 1: " in refusal(capsys, "check", history, "--model", "register")


@pytest.mark.parametrize("name", ["run.json", "messages.jsonl", "loads.json"])
def test_a_deeply_nested_bundle_file_is_refused_in_one_line(
    name: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = write_bundle(tmp_path) / name
    file.write_text(f'{{"x": {nested(100_000)}}}')
    assert str(file) in refusal(capsys, "report", tmp_path)


@pytest.mark.parametrize("name", ["run.json", "messages.jsonl"])
def test_an_oversized_bundle_file_is_refused_in_one_line(
    name: str, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(run_record, "MAX_FILE_MIB", 1)
    monkeypatch.setattr(node_logs, "MAX_MESSAGES_MIB", 1)
    file = write_bundle(tmp_path) / name
    file.write_text(" " * 2 * MIB)
    message = refusal(capsys, "report", tmp_path)
    assert str(file) in message
    assert "limit" in message


def test_a_malformed_log_line_is_shown_as_text(tmp_path: Path) -> None:
    lines = ["monotonic=soon event=loaded", "monotonic=" + "9" * 400, '{"name": ' + "[" * 100_000]
    (tmp_path / "s1.log").write_text("\n".join(lines))
    assert cli.main(["report", str(tmp_path)]) == ExitCode.OK
    assert "monotonic=soon" in (tmp_path / "report.html").read_text()
