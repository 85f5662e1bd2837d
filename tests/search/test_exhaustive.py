"""`cutheal explore --exhaustive` tries every partition and every single kill."""

import json

import pytest

from cutheal.harness import cli
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.harness.faults.schedule import Kill, Partition, SchedulePlan
from cutheal.harness.search.exhaustive import every_partition
from tests.fixtures.conftest import InnerRun


def test_an_exhaustive_search_runs_every_partition_and_kill(
    inner: InnerRun, capsys: pytest.CaptureFixture[str]
) -> None:
    inner.prepare(
        test="""
        @pytest.mark.cluster(nodes=2)
        def test_it(cluster):
            with cluster.nemesis(for_s=2):
                pass
        """
    )
    test = f"{inner.pytester.path}/test_inner.py"
    assert cli.main(["explore", test, "--exhaustive", "-n", "2", "--json"]) == ExitCode.OK
    result = json.loads(capsys.readouterr().out)
    assert (result["schedules"], result["faults"]) == (5, {"partition": 3, "kill": 4})


NODES = ("s1", "s2", "s3", "s4", "s5")


def test_nodes_that_are_not_targets_stay_together_and_keep_running() -> None:
    plan = SchedulePlan(nodes=("db", "w1", "queue", "w2", "web", "cache"), for_s=60, targets=("w1", "w2"))
    schedules = every_partition(plan)
    faults = [fault for schedule in schedules for fault in schedule.faults]
    assert len(schedules) == 5 * 3 - 1
    assert {fault.node for fault in faults if isinstance(fault, Kill)} == {"w1", "w2"}
    sides = [side for fault in faults if isinstance(fault, Partition) for side in fault.sides]
    assert {len({"db", "queue", "web", "cache"}.intersection(side)) for side in sides} == {0, 4}


@pytest.mark.parametrize(("nodes", "partitions", "shapes"), [(3, 5, 3), (4, 15, 5), (5, 52, 7)])
def test_each_partition_occurs_once_and_distinct_shapes_come_first(
    nodes: int, partitions: int, shapes: int
) -> None:
    """The counts are Bell numbers and integer partitions, minus the case with a single side."""
    plan = SchedulePlan(nodes=NODES[:nodes], for_s=60, faults=("partition",))
    cuts = [fault for schedule in every_partition(plan) for fault in schedule.faults]
    assert len({str(cut) for cut in cuts}) == len(cuts) == partitions - 1
    sizes = [sorted(map(len, cut.sides)) for cut in cuts if isinstance(cut, Partition)]
    assert len({str(size) for size in sizes[: shapes - 1]}) == shapes - 1
    with_kills = every_partition(SchedulePlan(nodes=NODES[:nodes], for_s=60))
    assert len(with_kills) == partitions * (nodes + 1) - 1
    assert (
        sum(isinstance(fault, Kill) for schedule in with_kills for fault in schedule.faults)
        == partitions * nodes
    )


def test_an_exhaustive_search_without_partitions_or_kills_is_rejected() -> None:
    argv = ["explore", "test_it.py", "--exhaustive", "--faults", "power"]
    assert cli.main(argv) == ExitCode.USAGE_ERROR
    with pytest.raises(ValueError, match="s1"):  # A single node cannot be partitioned.
        every_partition(SchedulePlan(nodes=NODES[:1], for_s=60, faults=("partition",)))
