"""Fault schedules: generation from a seed, validation, and the JSON format."""

import os
import subprocess
import sys
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cutheal.harness.faults.schedule import (
    FAULTS,
    AllPower,
    Clock,
    Kill,
    Partition,
    Pause,
    Schedule,
    kinds_of,
)
from cutheal.harness.faults.topology import groups

NODES = ("s1", "s2", "s3", "s4", "s5")


@given(
    seed=st.integers(0, 2**32), nodes=st.integers(1, 5), kinds=st.sets(st.sampled_from(FAULTS), min_size=1)
)
def test_generation_is_deterministic_and_json_round_trips(seed: int, nodes: int, kinds: set[str]) -> None:
    first, second = (
        Schedule.generate(seed=seed, nodes=NODES[:nodes], for_s=60, faults=kinds) for _ in range(2)
    )
    assert Schedule.from_json(first.to_json()) == first == second
    assert all(fault.end_s <= 60.1 for fault in first.faults)


@given(
    seed=st.integers(0, 2**32),
    targets=st.sets(st.sampled_from(NODES), min_size=1, max_size=4),
    kind=st.sampled_from(sorted(set(FAULTS) - {"join", *kinds_of("leader")})),
    quorum=st.sampled_from([None, False]),
)
def test_only_targets_get_faults(seed: int, targets: set[str], kind: str, quorum: bool | None) -> None:
    schedule = Schedule.generate(
        seed=seed, nodes=NODES, for_s=60, faults=[kind], targets=targets, quorum=quorum
    )
    assert schedule.faults
    for fault in schedule.faults:
        if isinstance(fault, Partition):
            edges = groups(*fault.sides).edges
            assert edges
            assert all(targets.intersection(edge) for edge in edges)
        elif fault.kind == "one-way":
            assert targets & fault.nodes
        else:
            assert len(fault.nodes) == len(targets & fault.nodes) == 1


def test_group_name_expands_to_its_kinds() -> None:
    assert kinds_of(["processes", "slow", "kill"]) == ("kill", "pause", "slow")
    assert kinds_of("processes") == ("kill", "pause")
    groups = ["network", "processes", "storage", "restarts", "members", "leader"]
    assert set(kinds_of([*groups, "clock"])) == set(FAULTS)
    generated = [
        Schedule.generate(seed=7, nodes=NODES, for_s=900, faults=[word])
        for word in ("processes", "network", "storage")
    ]
    assert [{fault.kind for fault in schedule.faults} for schedule in generated] == [
        {"kill", "pause"},
        {"partition", "one-way"},
        {"power", "all-power", "rot", "disk"},
    ]


@given(seed=st.integers(0, 2**32))
def test_quorum_is_kept_or_broken_as_requested(seed: int) -> None:
    for quorum in True, False:
        schedule = Schedule.generate(seed=seed, nodes=NODES, for_s=100, faults=["partition"], quorum=quorum)
        partitions = [fault for fault in schedule.faults if isinstance(fault, Partition)]
        has_majority = {max(map(len, partition.sides)) >= 3 for partition in partitions}
        assert has_majority == {quorum}


@pytest.mark.parametrize("seed", [1.5, "seven"])
def test_seed_that_is_not_an_integer_is_rejected(seed: Any) -> None:
    with pytest.raises(ValueError, match=str(seed)):
        Schedule.generate(seed=seed, nodes=NODES, for_s=60)


def test_power_loss_of_all_nodes_conflicts_with_a_quorum_and_with_a_kill() -> None:
    with pytest.raises(ValueError, match="all-power"):
        Schedule.generate(seed=1, nodes=NODES, for_s=60, faults=["all-power"], quorum=True)
    dead = Kill(at_s=1, for_s=5, node="s1")
    with pytest.raises(ValueError, match="s1"):
        Schedule(nodes=NODES, faults=(dead, AllPower(at_s=2, for_s=5)), for_s=9)


def test_all_kill_is_simultaneous_and_kill_often_is_brief_and_repeated() -> None:
    together = Schedule.generate(seed=3, nodes=NODES, for_s=60, faults=["all-kill"], spared=["s5"]).faults
    begins = {fault.at_s: [str(kill) for kill in together if kill.at_s == fault.at_s] for fault in together}
    assert begins
    assert all(kills == [f"kill {name}" for name in NODES[:4]] for kills in begins.values())

    often = Schedule.generate(seed=3, nodes=NODES, for_s=60, faults=["kill-often"], dwell_s=2).faults
    assert len(often) >= 14
    assert {(fault.kind, fault.for_s) for fault in often} == {("kill", 0.5)}


def test_a_seed_gives_the_same_schedule_in_another_process() -> None:
    """The order of a set of strings differs between processes, and must not affect the schedule."""
    arguments = {"seed": 7, "nodes": NODES, "for_s": 600, "faults": FAULTS}
    program = f"from cutheal import Schedule; print(Schedule.generate(**{arguments}).to_json())"
    environment = os.environ | {"PYTHONHASHSEED": "random"}
    printed = subprocess.check_output([sys.executable, "-c", program], env=environment, text=True)
    assert Schedule.from_json(printed) == Schedule.generate(**arguments)


HANDWRITTEN = """{"nodes": ["s1", "s2"], "for_s": 9, "faults": [
    {"fault": "partition", "at_s": 1, "for_s": 5, "sides": [["s1"], ["s2"]]},
    {"fault": "kill", "at_s": 2.5, "for_s": 1, "node": "s2"}]}"""


def test_handwritten_json_is_parsed_with_defaults() -> None:
    assert Schedule.from_json(HANDWRITTEN).faults == (
        Partition(at_s=1, for_s=5, sides=(("s1",), ("s2",)), cut="blackhole"),
        Kill(at_s=2.5, for_s=1, node="s2"),
    )


@pytest.mark.parametrize(
    ("valid", "invalid"),
    [
        ('"s1"', '"s9"'),
        ('"kill"', '"kil"'),
        ('"at_s": 1', '"at_s": -1'),
        ('"for_s": 1', '"for_s": 1, "fors": 2'),
        ('[["s1"], ["s2"]]', '[["s1"]]'),
        ('"node": "s2"', '"node": "s2", "cut": "hold"'),
    ],
)
def test_invalid_field_is_rejected_with_its_path(valid: str, invalid: str) -> None:
    with pytest.raises(ValueError, match=r"\$|s9"):
        Schedule.from_json(HANDWRITTEN.replace(valid, invalid, 1))


def test_syntax_error_is_reported_with_its_line_number() -> None:
    """msgspec alone would report a byte offset."""
    text = Schedule.from_json(HANDWRITTEN).to_json()
    line = text[: text.index('"faults"')].count("\n") + 1
    with pytest.raises(ValueError, match=f"line {line}"):
        Schedule.from_json(text.replace('"faults":', '"faults"', 1))


def test_pause_may_overlap_a_clock_skew_but_not_another_pause() -> None:
    """Whatever a test can do to a cluster must be expressible as a schedule."""
    clock, pause = Clock(at_s=1, for_s=9, node="s1", wrong="+1h"), Pause(at_s=2, for_s=3, node="s1")
    assert Schedule(nodes=("s1",), faults=(clock, clock, pause), for_s=10).faults
    with pytest.raises(ValueError, match="s1"):
        Schedule(nodes=("s1",), faults=(pause, pause), for_s=10)
