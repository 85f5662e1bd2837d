"""The headline of a failure names what was lost, where and when, and after which fault."""

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, cast

import pytest

from cutheal.execution.clock import monotonic_ns
from cutheal.harness.machine.logs.node_log import Arrivals
from cutheal.harness.machine.logs.node_log import NodeLog as Log
from cutheal.harness.machine.processes import Exit, ProcessDied
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.report.document import build_document
from cutheal.harness.report.leaders import Leadership, logged_leaderships
from cutheal.harness.report.log_times import LogTimes
from cutheal.harness.report.node_logs import LoggedLine, read_log
from cutheal.harness.report.run_record import NodeRecord, Span, record_of
from cutheal.outcomes.failure_facts import FailureFacts, NodeExit
from tests.report.bundles import BEGIN, S, write_bundle

if TYPE_CHECKING:
    from cutheal.harness.machine.waits.timeout_policy import TimeoutPolicy

Request = tuple[float, str, str, str, str | None]
"""The time of the response, the node, the function, the key and the value."""

LOST: list[Request] = [
    (4.1, "s1", "write", "k8", "0.9"),
    (5.4, "s3", "read", "k8", None),
]


def events(requests: list[Request]) -> list[dict[str, object]]:
    """Return the events of one client whose operations take 0.1 s each."""
    return [
        {"process": 0, "type": kind, "f": f, "key": key, "value": value, "node": node}
        | {"time_ns": BEGIN + round((at_s - (0.1 if kind == "invoke" else 0)) * S)}
        for at_s, node, f, key, value in requests
        for kind in ("invoke", "ok")
    ]


def log_of(directory: Path, node: str, *lines: tuple[float, str]) -> None:
    """Write a node's log, with timestamps as times of day."""
    data = [f"1970-01-01T00:00:{BEGIN / S + at_s:06.3f}Z {text}\n" for at_s, text in lines]
    (directory / f"{node}.log").write_text("".join(data))


def test_the_headline_names_the_lost_write_the_new_leader_and_the_fault(tmp_path: Path) -> None:
    """This is a store that elects a leader that lacks an acknowledged write."""
    directory = write_bundle(tmp_path, events=events(LOST), faults=())
    log_of(directory, "s1", (0.2, "s1 leads term 1 with 0 entries"))
    log_of(directory, "s3", (2.8, "s3 leads term 2 with 4 entries"))
    data = build_document(directory)
    assert data["headline"] == (
        "write k8 = 0.9, acknowledged by s1 at 4.1 s, was lost; "
        "s3 became leader at 2.8 s, after s2 was paused"
    )
    assert data["findings"][0]["moments"] == [
        [1000, "s2 was paused"],
        [2800, "s3 became leader in term 2"],
        [4100, "s1 acknowledged write k8 = 0.9"],
        [5400, "s3 returned null for read k8"],
    ]
    assert data["leaders"] == [[200, None, "s1", "1"], [2800, None, "s3", "2"]]


@pytest.mark.parametrize(
    ("leader", "cut", "text"),
    [("s2", (), "s2 was paused"), ("s3", [("s1", "s3")], "s3 received nothing from s1")],
)
def test_the_headline_says_why_the_new_leader_missed_the_write(
    tmp_path: Path, leader: str, cut: Sequence[tuple[str, str]], text: str
) -> None:
    """The first leader never logged that it led."""
    data = [*LOST[:1], (5.4, leader, "read", "k8", None)]
    fault = Span("cut s1 -> s3 (hold)", BEGIN + 3 * S, BEGIN + 5 * S, cut="hold", edges=tuple(cut))
    directory = write_bundle(tmp_path, events=events(data), faults=[fault])
    log_of(directory, leader, (5.0, f"{leader} leads term 2 with 4 entries"))
    page = build_document(directory)
    assert page["headline"].endswith(f"; {text} at the time, and became leader at 5.0 s")
    assert page["findings"][0]["marks"] == [[0, "write 0.9: lost"], [1, "read null instead"]]


def test_without_leaders_the_headline_names_the_active_faults(tmp_path: Path) -> None:
    cut = Span("isolate s1 (blackhole)", BEGIN + 2 * S, BEGIN + 5 * S)
    data = build_document(write_bundle(tmp_path, events=events(LOST), faults=[cut]))
    assert data["headline"] == (
        "write k8 = 0.9, acknowledged by s1 at 4.1 s, was lost; s2 was paused, and s1 was isolated"
    )


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("INFO: 47adbba2 became follower at term 1; INFO: 47adbba2 became leader at term 2", ["2"]),
        ("INFO: raft.node: 47adbba2 elected leader 85683503 at term 2", []),
        ("s1 leads term 3 with 46 entries; s1 follows in term 4; s1 leads term 5", ["3", "5"]),
        (
            "JetStream cluster new metadata leader: s2/shop; Self is new JetStream cluster metadata leader",
            [""],
        ),
        ("raft: entering leader state: leader=s1; raft: entering follower state: follower=s1", [""]),
        ("2:S 22 Dec 2026 01:52:12 * MASTER <-> REPLICA sync started; 2:M * MASTER MODE enabled", [""]),
        ("the leader is s2; connected to the leader; 3 leads were imported by the shop", []),
    ],
)
def test_only_a_nodes_own_claim_makes_it_the_leader(text: str, expected: list[str]) -> None:
    lines = [LoggedLine(index, "info", text, {}) for index, text in enumerate(text.split("; "))]
    assert [claim.term for claim in leaderships("s1", lines, ())] == expected


def leaderships(name: str, lines: Sequence[LoggedLine], states: Sequence[Span]) -> list[Leadership]:
    return logged_leaderships([NodeRecord(name, "10.0.0.1:9333", tuple(states))], {name: lines})


@pytest.mark.parametrize(
    ("text", "leaders"),
    [
        ("[{name}:9333.19333] s1:9333.19333 becomes leader.", ["s1"]),
        ("10.0.0.2:19333 won the election", ["s2"]),
        ("node 7 became leader", []),
        ("node {number} became leader", ["s1", "s2", "s3"]),
        ("raft.go:220 became leader", ["s1", "s2", "s3"]),
    ],
)
def test_a_line_that_every_node_logs_about_the_leader_is_no_split_brain(
    text: str, leaders: list[str]
) -> None:
    nodes = [NodeRecord(f"s{number}", f"10.0.0.{number}:9333", ()) for number in (1, 2, 3)]
    logs = {
        node.name: [LoggedLine(1, "info", text.format(name=node.name, number=node.name[1]), {})]
        for node in nodes
    }
    assert [period.node for period in logged_leaderships(nodes, logs)] == leaders


def test_nodecore_leadership_follows_its_log() -> None:
    states = enumerate(("follower", "leader", "follower"))
    lines = [LoggedLine(at, "info", "", {"event": "raft_leader", "state": state}) for at, state in states]
    assert [(claim.since_ns, claim.until_ns) for claim in leaderships("s1", lines, ())] == [(1, 2)]


def test_a_kill_ends_leadership_but_a_pause_does_not() -> None:
    lines = [LoggedLine(1, "info", "s1 became leader", {})]
    for what, until_ns in (("killed", 5), ("paused", None)):
        [claim] = leaderships("s1", lines, [Span("running", 0, 5), Span(what, 5, 9)])
        assert claim.until_ns == until_ns


# ---- lines without a precise timestamp ----


def test_an_untimed_line_gets_the_time_at_which_it_was_written(tmp_path: Path) -> None:
    log = Log(tmp_path / "s1.log", cast("TimeoutPolicy", None))
    arrivals = Arrivals(lambda: [log])
    written_ns = []
    with log.path.open("a", buffering=1) as file:
        for number, text in enumerate(["first", "second"], 1):
            written_ns.append(monotonic_ns())
            file.write(f"{text}\n")
            wait_for("the line", lambda: len(log.arrivals), lambda seen, all_=number: seen == all_, 10)
    arrivals.close()
    first, second = read_log(log.path, LogTimes(0, 0), log.arrivals).lines
    assert written_ns[0] <= first.time_ns <= written_ns[1] <= second.time_ns


@pytest.mark.parametrize(("arrived_s", "expected_s"), [(3.7, 3.7), (3.0, 3), (9.0, 3)])
def test_a_whole_second_timestamp_is_refined_by_a_prompt_arrival(
    tmp_path: Path, arrived_s: float, expected_s: float
) -> None:
    log = tmp_path / "s1.log"
    log.write_text("1970/01/01 00:00:03 became leader\n")
    [line] = read_log(log, LogTimes(0, 0), [(round(arrived_s * S), log.stat().st_size)]).lines
    assert line.time_ns == expected_s * S


def test_an_isolation_anomaly_is_described_in_plain_words_with_its_level(tmp_path: Path) -> None:
    x, y = (["append", "x", 1], ["append", "y", 2])
    data: list[tuple[float, int, str, list[object]]] = [
        (1.0, 0, "invoke", [x, y]),
        (1.1, 1, "invoke", [["r", "x", None], ["r", "y", None]]),
        (1.2, 1, "ok", [["r", "x", []], ["r", "y", [2]]]),
        (1.3, 0, "ok", [x, y]),
    ]
    lines = [
        {"process": client, "type": kind, "f": "txn", "value": steps, "node": f"s{client + 1}"}
        | {"time_ns": BEGIN + round(at_s * S)}
        for at_s, client, kind, steps in data
    ]
    directory = write_bundle(tmp_path, events=lines, faults=(), nodes=("s1", "s3"))
    (directory / "history.jsonl").rename(directory / "history-snapshot-isolation.jsonl")
    page = build_document(directory)
    assert "which snapshot isolation forbids (G-single, read skew), on s1 and s2" in page["headline"]
    assert page["headline"].endswith("; no fault was active")
    (found,) = page["findings"]
    assert found["marks"] == [[0, "T1"], [1, "T2"]]
    assert [at for at, _ in found["moments"][-4:]] == [1000, 1100, 1200, 1300]
    assert page["operations"][0][4] == "append 1 to x, append 2 to y"


def test_a_node_that_logs_the_election_of_a_peer_is_not_shown_as_the_leader(tmp_path: Path) -> None:
    bundle = write_bundle(tmp_path, events=events(LOST))
    log_of(bundle, "s1", (5.0, "s3 became leader at term 2"))
    log_of(bundle, "s3", (5.0, "s3 became leader at term 2"))
    assert [node for _, _, node, _ in build_document(bundle)["leaders"]] == ["s3"]


@pytest.mark.parametrize(("elected", "is_named"), [("etcd2", False), ("s3", True)])
def test_the_headline_names_only_a_new_leader_of_the_group_that_lost_the_write(
    tmp_path: Path, elected: str, is_named: bool
) -> None:
    groups = {"s1": "s", "s2": "s", "s3": "s", "etcd1": "etcd", "etcd2": "etcd"}
    directory = write_bundle(tmp_path, nodes=list(groups), groups=groups, events=events(LOST))
    for node, at_s in (("s1", 0.2), ("etcd1", 0.3), (elected, 4.5)):
        log_of(directory, node, (at_s, "leads term 2"))
    assert ("became leader" in build_document(directory)["headline"]) is is_named


def test_the_headline_counts_the_lost_writes_of_all_keys(tmp_path: Path) -> None:
    keys = {"a": 2, "b": 3, "c": 4}
    adds = [(key, f"{key}{number}") for key, count in keys.items() for number in range(count)]
    requests: list = [(1 + index / 5, "s1", "add", *add) for index, add in enumerate(adds)]
    requests += [(5 + index, "s1", "read", key, []) for index, key in enumerate(keys)]
    directory = write_bundle(tmp_path, events=events(requests))
    assert "and 8 other writes" in build_document(directory, "set")["headline"]


def test_a_crash_during_a_restart_is_recorded_as_the_exit_of_its_node() -> None:
    end = Exit(name="s1", pid=7, status=2, signal=None, last_lines=("unknown option",))
    record = record_of([], test="", error="", command="", raised=ProcessDied(end))
    assert record.failure == FailureFacts(node_exit=NodeExit("s1", ProcessDied(end).summary))
