"""The output and exit codes of `cutheal check`."""

import json
import signal
from itertools import count
from pathlib import Path

import pytest

from cutheal.harness import checkers, cli
from tests.pages import page

STALE = str(Path(__file__).parent / "examples" / "stale-read.jsonl")
PRINTED = """\
not linearizable: 5 operations on 2 keys
key "k1": no linearization of 3 operations exists; the longest valid order has 2:
    initial state null
    write "a" (process 3 on s1, events 0-2); state "a"
    write "b" (process 3 on s3, events 5-6); state "b"
  illegal in state "b":
    read -> "a" (process 4 on s1, events 9-10)
  active faults: partition {s1} | {s2, s3} (blackhole)
"""


@pytest.mark.parametrize(
    ("arguments", "code", "text"),
    [
        ("map", 1, PRINTED),
        ("map --budget 0", 3, "--budget"),
        ("map --budget 5m", 1, ""),
        ("acknowledged", 1, 'key "k1": lost: write "b" (process 3 on s3'),
        ("staleness", 1, 'key "k1": read 0.000 s after it was overwritten:'),
        ("staleness", 1, "active faults: partition"),
        ("staleness --bound 1", 0, ""),
        ("staleness --bound 1 --budget 0", 3, "--budget"),
        ("deletes", 3, ""),
        ("queue", 64, "process 3: "),
        ("availability --bound 90", 64, "--bound: "),
        ("nothing", 64, "usage: cutheal check"),
        ("map --budget soon", 64, "usage: cutheal check"),
    ],
)
def test_each_model_and_option_gives_its_exit_code_and_message(
    arguments: str, code: int, text: str, capsys: pytest.CaptureFixture[str]
) -> None:
    try:
        exit_code = cli.main(["check", STALE, "--model", *arguments.split()])
    except SystemExit as end:
        exit_code = end.code
    assert exit_code == code
    assert text in "".join(capsys.readouterr())


def test_a_checker_that_never_ends_is_inconclusive_at_the_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    def compute_forever(*_: object) -> None:
        for _number in count():
            pass

    monkeypatch.setattr(checkers, "check_deletes", compute_forever)
    handler, has_timer = signal.getsignal(signal.SIGALRM), any(signal.getitimer(signal.ITIMER_REAL))
    assert cli.main(["check", STALE, "--model", "deletes", "--budget", "0.05"]) == 3
    assert signal.getsignal(signal.SIGALRM) is handler
    assert any(signal.getitimer(signal.ITIMER_REAL)) == has_timer


def test_the_manual_shows_the_real_output() -> None:
    shown = page("guides/consistency.md")
    assert "cutheal check tests/checkers/examples/stale-read.jsonl --model map" in shown
    assert PRINTED in shown


CONCURRENT = """\
{"process": "A", "f": "write", "key": "k", "value": 1, "start": 0, "end": 3}
{"process": "B", "f": "read", "key": "k", "value": 1, "start": 1, "end": 2}
"""


def test_a_read_concurrent_with_a_write_is_linearizable_but_no_final_read(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "history.jsonl"
    path.write_text(CONCURRENT)
    for model in ("register", "map"):
        assert cli.main(["check", str(path), "--model", model]) == 0
    assert "linearizable: 2 operations on 1 key" in capsys.readouterr().out
    assert cli.main(["check", str(path), "--model", "acknowledged"]) == 3
    assert '"k"' in capsys.readouterr().out


def test_json_output_has_the_verdict_and_the_evidence(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["check", STALE, "--model", "map", "--json"]) == 1
    document = json.loads(capsys.readouterr().out)
    assert (document["verdict"], document["model"], document["faults"]) == ("no", "map", 1)
    (counterexample,) = document["counterexamples"]
    assert (counterexample["key"], counterexample["ordered"], counterexample["operations"]) == ('"k1"', 2, 3)
    assert counterexample["stuck"] == 'read -> "a" (process 4 on s1, events 9-10)'
    arguments = ["check", STALE, "--json", "--model"]
    assert cli.main([*arguments, "availability", "--bound", "0.9"]) == 1
    document = json.loads(capsys.readouterr().out)
    assert list(document["figures"].values()) == [0.5, 1.0]
    assert document["findings"][0]["kind"] == "unavailable"
    assert document["findings"][0]["what"].startswith("1 of 2 operations succeeded on s1 during partition")
    assert cli.main([*arguments, "acknowledged"]) == 1
    document = json.loads(capsys.readouterr().out)
    assert (document["verdict"], document["acknowledged"], len(document["lost"])) == ("no", 2, 1)


def test_a_bundle_with_a_torn_line_and_a_lone_surrogate_is_checked(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    text = Path(STALE).read_text().replace('"k1"', '"\\ud800"')
    (tmp_path / "history.jsonl").write_text(text + '{"index": 12, "proc')
    assert cli.main(["check", str(tmp_path), "--model", "map"]) == 1
    text = capsys.readouterr().out
    assert 'key "\\ud800": ' in text
    assert "the last line is incomplete" in text


def test_a_path_that_is_not_one_history_exits_with_64(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in ("history.jsonl", "history-2.jsonl"):
        (tmp_path / name).touch()
    for path, text in (
        ("no/such/file", "cutheal: no/such/file cannot be read: "),
        (__file__, "test_check_command.py, line 1: "),
        (str(tmp_path), "expected one history in this directory, got history-2.jsonl, history.jsonl"),
    ):
        assert cli.main(["check", path, "--model", "map"]) == 64
        assert text in capsys.readouterr().err


def test_shell_completion_offers_the_models(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["completion", "bash"]) == 0
    script = capsys.readouterr().out
    assert "_shtab_cutheal_check___model_choices" in script
    assert "check" in script


SKEWED = """\
{:type :invoke, :f :txn, :value [[:append 1 7] [:r 2 nil]], :process 0, :index 0, :time 10}
{:type :invoke, :f :txn, :value [[:append 2 8] [:r 1 nil]], :process 1, :index 1, :time 11}
{:type :ok, :f :txn, :value [[:append 1 7] [:r 2 nil]], :process 0, :index 2, :time 20}
{:type :ok, :f :txn, :value [[:append 2 8] [:r 1 nil]], :process 1, :index 3, :time 21}
"""
BANK = """\
{:type :invoke, :f :transfer, :value {:from 0, :to 1, :amount 5}, :process 0, :index 0, :time 10}
{:type :info, :f :transfer, :value {:from 0, :to 1, :amount 5}, :process 0, :index 1, :time 20}
{:type :invoke, :f :read, :value nil, :process 1, :index 2, :time 30}
{:type :ok, :f :read, :value {0 5, 1 10}, :process 1, :index 3, :time 40}
"""


def test_jepsen_transactions_and_bank_histories_are_checked(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A transaction with two steps must not be taken for [key, value], and nil is an empty list."""
    skewed, bank = tmp_path / "skewed.edn", tmp_path / "bank.edn"
    skewed.write_text(SKEWED)
    bank.write_text(BANK)
    assert cli.main(["check", str(skewed), "--model", "snapshot-isolation"]) == 0
    assert cli.main(["check", str(skewed), "--model", "serializable"]) == 1
    text = capsys.readouterr().out
    assert "G2-item" in text
    assert "T2: txn" in text
    assert cli.main(["check", str(bank), "--model", "bank"]) == 0
    assert cli.main(["check", str(bank), "--model", "bank", "--bound", "20"]) == 1
    assert "expected a total of 20" in capsys.readouterr().out
