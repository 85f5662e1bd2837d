"""Each state that a real ext4 leaves is one that the simulated disk can leave.

Here no call waits for the device, so a commit can overtake a writeback, and the results differ from run to
run. `RUNS=100 pytest -n0 -s tests/machine/disks/test_racing_ext4.py` counts them for more runs.
"""

import json
import os
from collections import Counter

import pytest

from cutheal.harness.machine.disks.power_states import NAMED_STATES
from tests.machine.disks.both_disks import simulated_disk
from tests.machine.disks.replayer import tree

RUNS = int(os.environ.get("RUNS", "4"))
SEEDS = range(100)

PREPARE = [("open", 0, "f", "new"), ("write", 0, 0, 5000, "o"), ("close", 0), ("sync",)]
WRITE_NEW = [("open", 0, "new", "new"), ("write", 0, 0, 6000, "n")]
REPLACE = [("close", 0), ("rename", "new", "f")]
APPEND = [("open", 0, "f", "old"), ("write", 0, 5000, 6000, "n")]
OVERWRITE = [("open", 0, "f", "old"), ("write", 0, 0, 5000, "n")]
READ_DIRECT = ("read_direct", "f", 0)
SYNC_OTHER = [("open", 1, "other", "new"), ("fsync", 1)]
SYNC_NAMES = ("sync_directory", ".")
CASES = {
    "replace": [*WRITE_NEW, *REPLACE],
    "replace_and_sync_directory": [*WRITE_NEW, *REPLACE, SYNC_NAMES],
    "replace_and_sync_directory_twice": [*WRITE_NEW, *REPLACE, SYNC_NAMES, ("mkdir", "d"), SYNC_NAMES],
    "replace_correctly": [*WRITE_NEW, ("fsync", 0), *REPLACE, SYNC_NAMES],
    "replace_and_sync_file": [*WRITE_NEW, ("rename", "new", "f"), ("fdatasync", 0)],
    "rewrite_and_sync_directory": [("open", 0, "f", "empty"), WRITE_NEW[1], ("close", 0), SYNC_NAMES],
    "commit_during_writeback": [*WRITE_NEW, ("start_write_back", 0), SYNC_NAMES],
    "create_and_sync_directory": [*WRITE_NEW, ("close", 0), SYNC_NAMES],
    "preallocate_and_sync_directory": [WRITE_NEW[0], ("allocate", 0, 0, 0, 16384), WRITE_NEW[1], SYNC_NAMES],
    "append": APPEND,
    "append_and_sync_directory": [*APPEND, ("mkdir", "d"), SYNC_NAMES],
    "append_and_sync": [*APPEND, ("fdatasync", 0)],
    "attributes": [("chmod", "f", 0o755), ("setxattr", "f", "2")],
    "attributes_and_sync_directory": [("chmod", "f", 0o755), ("setxattr", "f", "2"), SYNC_NAMES],
    "direct_append": [("write_direct", "f", 8192, "d")],
    "direct_overwrite": [("write_direct", "f", 0, "d")],
    "direct_read": [*OVERWRITE, READ_DIRECT],
}


def left_by_ext4(replayer, program):
    replayer("mount_ext4")
    replayer("race", PREPARE)
    replayer("race", program)
    return json.dumps(replayer("power_off_ext4"))


def left_by_model(replayer, program, state):
    with simulated_disk(replayer) as (disk, _, backing):
        replayer("race", PREPARE[:-1])
        with disk.lock:
            disk.sync_all()
        replayer("race", program)
        replayer("round_trip")
        with disk.lock:
            disk.keep(state)
            disk.lose_power(None)
        return json.dumps(tree(backing))


@pytest.mark.parametrize("case", CASES)
def test_the_model_can_leave_each_state_that_ext4_leaves(replayer, case):
    real = Counter(left_by_ext4(replayer, CASES[case]) for _ in range(RUNS))
    print(case, dict(real))
    missing = set(real)
    for state in (*NAMED_STATES, *SEEDS):
        if missing:
            missing.discard(left_by_model(replayer, CASES[case], state))
    assert not missing


@pytest.mark.parametrize(
    ("case", "state", "content"),
    [
        ("replace", "nothing", ["'o' to 5000"]),
        ("replace", "names", ["'\\x00' to 6000"]),
        ("replace", "torn", ["'n' to 4096", "'\\x00' to 6000"]),
        ("replace_and_sync_directory", "nothing", ["'\\x00' to 6000"]),
        ("replace_and_sync_directory", "names", ["'n' to 6000"]),
        ("rewrite_and_sync_directory", "nothing", ["'\\x00' to 6000"]),
        ("append", "names", ["'o' to 5000", "'\\x00' to 8192"]),
        ("append", "torn", ["'o' to 5000", "'n' to 8192"]),
        ("direct_overwrite", "nothing", ["'o' to 5000"]),
        ("direct_overwrite", "names", ["'d' to 4096", "'o' to 5000"]),
        *((case, state, ["'n' to 6000"]) for case in CASES if "correct" in case for state in NAMED_STATES),
    ],
)
def test_a_state_keeps_its_part_of_the_unsynced_work(replayer, case, state, content):
    assert json.loads(left_by_model(replayer, CASES[case], state))["f"] == [1, *content]


def test_a_sync_of_another_file_flushes_a_direct_write_from_the_drive(replayer):
    program = [*SYNC_OTHER, *CASES["direct_overwrite"], ("fdatasync", 1)]
    assert json.loads(left_by_model(replayer, program, "nothing"))["f"] == [1, "'d' to 4096", "'o' to 5000"]


@pytest.mark.parametrize(
    "program",
    [
        [*OVERWRITE, READ_DIRECT, *SYNC_OTHER],
        [*OVERWRITE, SYNC_NAMES, READ_DIRECT, ("mkdir", "d"), SYNC_NAMES],
        [*WRITE_NEW, ("read_direct", "new", 0), *SYNC_OTHER],
        [READ_DIRECT, *OVERWRITE, *SYNC_OTHER],
    ],
    ids=["overwritten", "committed", "new", "written_later"],
)
def test_a_direct_read_first_sends_the_unsynced_blocks_in_its_range_to_the_drive(replayer, program):
    assert json.loads(left_by_model(replayer, program, "nothing")) == json.loads(
        left_by_ext4(replayer, program)
    )


def test_no_state_commits_a_later_change_without_the_blocks_of_a_direct_read(replayer):
    program = [*OVERWRITE, ("mkdir", "d"), SYNC_NAMES, READ_DIRECT, ("mkdir", "later")]
    states = [json.loads(left_by_model(replayer, program, seed)) for seed in SEEDS[:30]]
    # The second block is outside of the range that was read, so the disk may have either version of it.
    assert {state["f"][1] for state in states if "later" in state} == {"'n' to 4096", "'n' to 5000"}
