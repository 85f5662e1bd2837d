"""The document behind the HTML report puts the whole bundle on one time axis."""

import json
from dataclasses import asdict, replace
from pathlib import Path

import pytest

from cutheal.harness import cli
from cutheal.harness.network.forwarding.message_log import CapturedMessage
from cutheal.harness.report.document import build_document
from cutheal.harness.report.lanes import assign_lanes
from cutheal.harness.report.log_times import LogTimes
from cutheal.harness.report.node_logs import read_log
from cutheal.harness.report.page import write_page
from tests.checkers.histories import parse_history
from tests.report.bundles import BEGIN, S, stale_read, write_bundle


def test_all_rows_have_times_in_milliseconds_since_the_start(tmp_path: Path) -> None:
    calls = [(0.5, 0.75, "s1", "s2"), (2.5, None, "s1", "s3")]
    document = build_document(write_bundle(tmp_path, calls=calls, events=stale_read(rounds=2)))
    assert [node["states"] for node in document["nodes"]][1] == [[0, 1000, "running"], [1000, None, "paused"]]
    assert [fault[:3] for fault in document["faults"]] == [[2000, 3000, "isolate s1 (blackhole)"]]
    assert document["failed"] == 9000
    assert document["messages"] == [
        [500, 750, "s1", "s2", "Sync", "", 0],
        [750, 750, "s2", "s1", "Accepted", "", 1],
        [2500, None, "s1", "s3", "Sync", "timeout", 0],
    ]
    assert [line[1:] for line in document["logs"]] == [
        [name, "debug", "loaded"] for name in ("s1", "s2", "s3")
    ]
    (finding,) = document["findings"]
    assert finding["title"] == 'key "k0": lost 1'
    assert document["operations"][finding["operations"][-1]][2:6] == ["read", '"k0"', "", "0"]


def test_without_a_run_record_each_log_is_a_node(tmp_path: Path) -> None:
    (tmp_path / "s1.log").write_text('{"name": "s1", "address": "127.0.0.1:1"}\nmonotonic=7.5 event=loaded\n')
    document = build_document(tmp_path)
    assert [(node["name"], node["address"]) for node in document["nodes"]] == [("s1", "127.0.0.1:1")]
    assert (document["failed"], [line[0] for line in document["logs"]]) == (None, [0, 0])


def test_captured_messages_between_nodes_are_included(tmp_path: Path) -> None:
    """Messages from the test itself have no lane and are skipped."""
    directory = write_bundle(tmp_path)
    text = [
        CapturedMessage(BEGIN + S, BEGIN + 2 * S, "s1", "s2", "*1 $4 PING", 14, is_lost=False),
        CapturedMessage(BEGIN + 3 * S, BEGIN + 3 * S, "s2", "s1", "+PONG", 7, is_lost=True),
        CapturedMessage(BEGIN, BEGIN, "outside", "s1", "*1 $4 PING", 14, is_lost=False),
    ]
    (directory / "messages.jsonl").write_text("\n".join(json.dumps(asdict(entry)) for entry in text))
    assert build_document(directory)["messages"] == [
        [1000, 2000, "s1", "s2", "*1 $4 PING (14 bytes)", "", 0],
        [3000, None, "s2", "s1", "+PONG (7 bytes)", "sent while the link was cut", 0],
    ]


def test_untimed_lines_get_their_arrival_time_and_indented_lines_continue(tmp_path: Path) -> None:
    """A timestamp from another day is not the time of the line."""
    log = tmp_path / "shop.log"
    log.write_text("built 2019-01-01 00:00:00\nready\nsold out\n  at tea\n")
    sizes = [26, 32, 50]  # as it was seen to grow
    arrivals = [(BEGIN + index * S, size) for index, size in enumerate(sizes, start=1)]
    times = LogTimes(clock_ns=0, utc_offset_s=0, since_ns=BEGIN, until_ns=BEGIN + 9 * S)
    lines = read_log(log, times, arrivals, BEGIN).lines
    assert [((line.time_ns - BEGIN) // S, line.is_continuation) for line in lines] == [
        (1, False),
        (2, False),
        (3, False),
        (3, True),
    ]


def test_a_100_mb_log_gives_a_report_below_10_mb(tmp_path: Path) -> None:
    directory = write_bundle(tmp_path)
    (directory / "s1.log").write_bytes(
        b"an order was taken by the shop, and will be sent tomorrow\n" * 1_750_000
    )
    document = build_document(directory)
    assert 0 < write_page(document, directory).stat().st_size < 10_000_000
    assert [sentence for sentence in document["leftOut"] if "s1.log" in sentence]


def test_a_history_that_exceeds_the_time_limit_is_listed_as_unchecked(tmp_path: Path) -> None:
    directory = write_bundle(tmp_path, events=stale_read(rounds=2))
    hasty, patient = build_document(directory, budget_real_s=0), build_document(directory, budget_real_s=60)
    assert [len(hasty["open"]), len(hasty["findings"])] == [1, 0]
    assert [len(patient["open"]), len(patient["findings"])] == [0, 1]


@pytest.mark.parametrize(
    ("line", "text"),
    [
        (
            "assert check_set(history).verdict is Verdict.YES",
            "write k0 = 1, acknowledged by s1 at 0.0 s, was lost; no fault was active",
        ),
        ("assert tea == 7", "AssertionError; s2 was paused"),
    ],
)
def test_a_finding_is_the_headline_only_if_the_test_called_a_checker(
    tmp_path: Path, line: str, text: str
) -> None:
    """A history may have been recorded for another purpose, on a system that promises less."""
    error = f">   {line}\nE   AssertionError"
    document = build_document(write_bundle(tmp_path, events=stale_read(rounds=2), error=error))
    assert document["headline"] == text
    assert len(document["findings"]) == 1


def test_the_command_prints_the_path_of_the_report(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    write_bundle(tmp_path, events=stale_read(rounds=2))
    assert cli.main(["report", str(tmp_path)]) == 0
    assert capsys.readouterr().out == f"{tmp_path / 'report.html'}\n"
    page = tmp_path / "other.html"
    assert cli.main(["report", str(tmp_path), "--output", str(page), "--model", "staleness", "--json"]) == 0
    assert json.loads(capsys.readouterr().out) == {"page": str(page)}
    assert "after it was overwritten" in page.read_text()
    assert str(BEGIN) not in page.read_text()


@pytest.mark.parametrize(
    ("history", "lanes"),
    [
        ("0 add 0-9; 1 add 1-; 2 add 2-; 5 add 4-6; 4 add 5-; 7 add 7-8", ["0", "1, 4, 7", "2, 5"]),
        ("0 add 0-1; 1 add 5-6; last add 8-9", ["0", "1", "last"]),
        ("0 add 0-1; 1 add 0-; 2 add 0-; 3 add 4-; 4 add 6-7", ["0", "1, 3, 4", "2"]),
    ],
)
def test_a_client_keeps_its_lane_when_it_continues_as_a_new_process(history: str, lanes: list[str]) -> None:
    """With three clients, process 1 becomes 4 after an indeterminate operation, and then 7. If the numbers
    follow no such rule, a new process takes the first free lane.
    """
    operations = [
        replace(entry, returned_ns=entry.returned_ns or entry.invoked_ns + 1)
        for entry in parse_history(history)
    ]
    assert [", ".join(lane) for lane in assign_lanes(operations)] == lanes
