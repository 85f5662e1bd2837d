"""Which operations count: writes that a replica lacked, and cutheal's own final reads."""

import pytest

from cutheal import Verdict, check_availability, check_set, read_history
from cutheal.harness.checkers.history import Call, HistoryWriter, Kind


def record(writer, process, f, value, node, kind=Kind.OK, **more):
    writer.write(process, Kind.INVOKE, Call(f=f, key="k", value=None if f == "read" else value), node=node)
    writer.write(process, kind, Call(f=f, key="k", value=value), **more)


@pytest.mark.parametrize(
    ("unreplicated", "has_later_fault", "reader", "verdict"),
    [
        (True, False, "s2", Verdict.NO),
        (True, True, "s2", Verdict.YES),
        (True, False, "s1", Verdict.YES),
        (False, True, "s1", Verdict.NO),
    ],
)
def test_an_unreplicated_write_may_be_lost_only_after_another_fault_or_leader(
    tmp_path, unreplicated, has_later_fault, reader, verdict
):
    with HistoryWriter(tmp_path / "history.jsonl") as writer:
        record(writer, 0, "add", 1, "s1")
        writer.write("nemesis", Kind.INVOKE, Call(f="fault", key=1, value="s1 killed"))
        record(writer, 0, "add", 2, "s2", unreplicated=unreplicated)
        if has_later_fault:
            writer.write("nemesis", Kind.INVOKE, Call(f="fault", key=2, value="s2 paused"))
        record(writer, "last-1", "read", [1], reader)
    assert check_set(read_history(writer.path).operations).verdict is verdict


def test_final_reads_do_not_make_a_node_available(tmp_path):
    with HistoryWriter(tmp_path / "history.jsonl") as writer:
        record(writer, 0, "add", 1, "s1", Kind.INFO)
        record(writer, "last-1", "read", [], "s1")
    result = check_availability(read_history(writer.path).operations, [{"s1"}], since_ns=0, at_least=0.1)
    assert (result.verdict, result.figures) == (Verdict.NO, {"s1": 0})
