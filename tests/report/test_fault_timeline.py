"""Which faults were active at a given time, and how the report describes them."""

from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace as Namespace

import pytest

from cutheal.execution.clock import REAL_PACE
from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.features import Features
from cutheal.harness.faults.active import ActiveFault, block_exit_time
from cutheal.harness.faults.description_parser import INHERITED_SUFFIX, fault_facts, fault_name
from cutheal.harness.report.fault_timeline import active_at, describe_faults, faults_at_loss
from cutheal.harness.report.plain_text import summary
from cutheal.harness.report.run_record import (
    RunRecord,
    Span,
    read_record,
    record_of,
    write_record,
)
from tests.programs.test_counter import COUNTER
from tests.report.bundles import S


def fault(description: str, since_ns: int, until_ns: int | None = None) -> Span:
    """Return a fault with the facts that a description in the wording of release 0.8 stands for."""
    facts, name = fault_facts(description), fault_name(description)
    return Span(description, since_ns, until_ns, fault=facts, name=name)


@pytest.mark.parametrize(
    ("faults", "expected"),
    [
        (["partition {s1, s2} | {s3} (blackhole)"], "s3 was partitioned from s1 and s2"),
        (["isolate s3 (refuse): met 7 packets"], "s3 was isolated"),
        (["cut s1 -> s2 (hold)"], "s2 received nothing from s1"),
        (["isolate s3 (slow(50))"], "isolate s3 (slow(50)) was active"),
        (["the disk of s1 full", "s2 crashed"], "the disk of s1 was full, and s2 had crashed"),
        (["s1 lost its power: 2 writes lost (2 in orders)"], "s1 lost power: 2 writes lost"),
        (["s1 paused"] * 2, "s1 was paused"),
        (
            [f"s{number} killed" for number in range(9)],
            "s0 was killed, and s1 was killed, and s2 was killed, and 6 more faults were active",
        ),
        ([], ""),
    ],
)
def test_faults_are_described_in_one_clause(faults: list[str], expected: str) -> None:
    assert describe_faults([fault(description, 0) for description in faults]) == expected


def test_a_fault_without_a_duration_is_not_called_active() -> None:
    assert describe_faults([fault("restart from a crash", 5, 5)]) == "restart from a crash"


def test_only_a_fault_that_destroyed_data_outlasts_its_end() -> None:
    lost, spared = (
        fault("s1 lost its power: 2 writes lost", 1, 1),
        fault("s2 lost its power: nothing was lost", 1, 1),
    )
    assert active_at([lost, spared, fault("isolate s1 (hold)", 1, 2)], 5) == [lost]


def test_the_addresses_of_an_external_program_are_recorded(
    cluster_factory: Callable[..., Cluster], tmp_path: Path
) -> None:
    """They are subclasses of str, which msgspec cannot encode."""
    cluster = cluster_factory(program=COUNTER, nodes=1)
    write_record(tmp_path, record_of([("", cluster)], test="test_it", error="", command=""))
    record = read_record(tmp_path)
    assert [node.address for node in record.nodes] == [cluster.nodes[0].address]


@pytest.mark.parametrize(
    ("there_s", "gone_s", "expected"),
    [
        (1.5, 9, "s1 lost power: 2 writes lost"),
        (1.5, 4, "s1 was killed, and s2 was isolated"),
        (1.5, 1.8, "s2 was isolated"),
        (5.2, 5.8, ""),
    ],
)
def test_a_loss_is_attributed_to_the_most_likely_fault_in_its_period(
    there_s: float, gone_s: float, expected: str
) -> None:
    faults = [
        fault("isolate s2 (blackhole)", 1 * S, 4 * S),
        fault("s3 paused", 0, 1 * S),
        fault("s1 killed", 3 * S, 5 * S),
        fault("s1 without power", 6 * S, 8 * S),
        fault("s1 lost its power: 2 writes lost (2 in orders)", 7 * S, 7 * S),
        fault("s3 killed", 8 * S),
    ]
    taken = faults_at_loss(faults, "s1", round(there_s * S), round(gone_s * S))
    assert set(describe_faults(taken).split(", and ")) == set(expected.split(", and "))


def test_faults_count_as_active_when_the_exception_was_raised() -> None:
    """They are healed by the time that the report is built."""
    inner, outer = (ActiveFault(name, ActiveFault.record_end) for name in ("inner", "outer"))
    with pytest.raises(ZeroDivisionError) as caught, outer, inner:
        1 / 0  # noqa: B018 - it raises
    failed_s = block_exit_time(caught.value)
    clusters = [
        (
            "",
            Namespace(
                nodes=[],
                faults=[outer, inner],
                parts=Namespace(
                    leaders=Namespace(group_labels=dict),
                    all_nodes=[],
                    features=Features(),
                ),
                stall_warning=lambda _since: "",
                pace=REAL_PACE,
            ),
        )
    ]
    record = record_of(clusters, test="", error="", command="")
    assert [span.what for span in active_at(record.faults, round(failed_s * 1e9))] == ["outer", "inner"]
    assert active_at(record.faults, record.failed_ns) == []
    next_record = record_of(clusters, test="", error="", command="", began_s=failed_s + 1)
    assert describe_faults(next_record.faults[:1]) == f"outer was active{INHERITED_SUFFIX}"


def test_the_summary_shows_one_time_for_an_instantaneous_fault() -> None:
    faults = (
        fault("s1 lost its power: nothing was lost", 2 * S, 2 * S),
        fault("isolate s2 (hold)", 4 * S, 5 * S),
        fault("isolate s3 (hold)", 6 * S),
    )
    record = RunRecord(test="test_a", began_ns=S, failed_ns=7 * S, clock_ns=0, faults=faults)
    times = [line.partition(": ")[0] for line in summary(record).splitlines()]
    assert times == ["1.00 s", "3.00 to 4.00 s", "since 5.00 s", "6.00 s"]
