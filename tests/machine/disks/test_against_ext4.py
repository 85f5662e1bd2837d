"""Differential tests: after the same operations, a power loss leaves the same files as on a real ext4.

`PROGRAMS=10000 pytest -n0 tests/machine/disks/test_against_ext4.py` generates more sequences of operations.
"""

import os
import re
from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import Phase, assume, given, settings
from hypothesis import strategies as st

from cutheal.harness.machine.disks import ext4
from cutheal.harness.machine.disks.simulated_disk import SimulatedDisk
from tests.machine.disks.both_disks import ManualClock, ReplayerProcess, simulated_disk
from tests.machine.disks.replayer import tree

PROGRAMS = int(os.environ.get("PROGRAMS", "15"))
ATTEMPTS = 3
"""A mismatch is retried, because a `sync()` in any other process also syncs the real ext4."""

Call = tuple[Any, ...]
Tree = dict[str, Any]


# A program is a list of calls. When time passes in it, the simulated disk's clock is advanced. On the real
# ext4, the commit or writeback that would be due is forced instead.

PUNCH_HOLE, ALLOCATE, ALLOCATE_KEEP_SIZE = 3, 0, 1
"""Modes of `fallocate`."""

slots, letters = st.integers(0, 2), st.sampled_from("ABCDEFG")
names = st.sampled_from(["a", "b", "c", "d", "d/a", "d/b", "e"])
offsets = st.sampled_from([0, 1, 100, 4000, 4096, 5000, 8192, 12288, 20000])
sizes = st.sampled_from([1, 100, 4095, 4096, 4097, 8192, 10000, 20000])


def call(name: str, *arguments: st.SearchStrategy[Any]) -> st.SearchStrategy[Call]:
    return st.tuples(st.just(name), *arguments)


writes = call("write", slots, offsets, sizes, letters)
IS_LINUX_7_3 = tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) >= (7, 3)
"""Older kernels write a hole's partial blocks with the next commit, whereas the model may lose them."""
blocks = st.sampled_from([4096, 8192])
if IS_LINUX_7_3:
    holes = call("allocate", slots, st.just(PUNCH_HOLE), offsets, sizes)
else:
    holes = call("allocate", slots, st.just(PUNCH_HOLE), st.just(0) | blocks, blocks)
renames = call("rename", names, names)
calls = st.one_of(
    writes,
    writes,
    call("open", slots, names, st.sampled_from(["new", "new", "empty", "old"])),
    call("close", slots),
    call("truncate", slots, st.sampled_from([0, 0, 100, 4096, 5000, 9000, 30000])),
    call("allocate", slots, st.sampled_from([ALLOCATE, ALLOCATE_KEEP_SIZE]), offsets, sizes) | holes,
    call("fsync", slots),
    call("fdatasync", slots),
    call("mkdir", st.sampled_from(["d", "e"])),
    renames,
    renames,
    call("exchange", names, names),
    call("link", names, names),
    call("symlink", st.just("a"), names),
    call("remove", names),
    call("sync_directory", st.sampled_from([".", "d"])),
    call("5 s pass"),
    call("36 s pass"),
)
BEGIN: list[Call] = [("open", 0, "a", "new"), ("open", 1, "b", "new")]


@st.composite
def endings(draw: st.DrawFn) -> list[Call]:
    """Generate a common ending, such as write-and-rename, which random calls would rarely form."""
    name, size, letter = draw(names), draw(sizes), draw(letters)
    new = [("open", 2, "e", "new"), ("write", 2, 0, size, letter)]
    other = [("write", 1, 0, 1, letter), (draw(st.sampled_from(["fsync", "fdatasync"])), 1)]
    return draw(
        st.sampled_from(
            [
                [*new, ("rename", "e", name), *other],
                [("open", 2, name, "empty"), ("write", 2, 0, size, letter), ("close", 2), *other],
                [*new, ("fsync", 2), ("write", 2, size, 100, "z"), *other],
                [*other, *new, *other],
                [],
            ]
        )
    )


programs = (
    st.tuples(st.lists(calls, min_size=3, max_size=22), endings())
    .map(lambda drawn: [*BEGIN, *drawn[0], *drawn[1]])
    .filter(lambda program: program.count(("5 s pass",)) < 6)  # a writeback needs its own call
)


def run_on_ext4(
    replayer: ReplayerProcess, program: list[Call], commit_after: int = -1, then: tuple[Call, ...] = ()
) -> Any:
    """Run a program on the real ext4. Return the result of each call, and the files after a power loss.

    Args:
        commit_after: The index of a call after which a commit is forced.
        then: Further background work to force before the power loss.
    """
    replayer("mount_ext4")
    results = []
    for number, (name, *arguments) in enumerate(program):
        match name:
            case "5 s pass":
                replayer("commit")
            case "36 s pass":
                replayer("do", "sync")
            case _:
                results.append(replayer("do", name, *arguments))
        if number == commit_after:
            replayer("commit")
    for name, *arguments in then:
        replayer(name, *arguments)
    return results, replayer("power_off_ext4")


def run_on_simulated_disk(
    replayer: ReplayerProcess, program: list[Call], disk: SimulatedDisk, clock: ManualClock
) -> list[str | None]:
    """Run a program on the simulated disk, and return the result of each call. The drive is fast."""
    results = []
    for name, *arguments in program:
        if name.endswith(" s pass"):
            clock.now += int(name.split()[0])
        else:
            results.append(replayer("do", name, *arguments))
            with disk.lock:  # On the real ext4, the replayer waits for the device.
                disk.journal.complete_writebacks()
    return results


def assert_same_result(replayer: ReplayerProcess, program: list[Call]) -> Tree:
    """Run a program on both disks, assert that they agree, and return the surviving files."""
    for _ in range(ATTEMPTS):
        real = run_on_ext4(replayer, program)
        with simulated_disk(replayer) as (disk, clock, backing):
            results = run_on_simulated_disk(replayer, program, disk, clock)
            disk.lose_power(None)
            simulated = results, tree(backing)
        if real == simulated:
            break
    assert real == simulated, program
    return real[1]


SYNCED_FILES = [
    ("open", 0, "conf", "new"),
    ("write", 0, 0, 3, "o"),
    ("fsync", 0),
    ("open", 1, "log", "new"),
    ("fsync", 1),
]
WRITE_NEW_FILE = [("open", 0, "next", "new"), ("write", 0, 0, 3, "n")]
SYNC_LOG = [("write", 1, 0, 1, "x"), ("fsync", 1)]
RULES: dict[str, tuple[list[Call], Tree]] = {
    "a file that replaces another one has its data once the drive is done": (
        [*WRITE_NEW_FILE, ("rename", "next", "conf"), *SYNC_LOG],
        {"conf": [1, "'n' to 3"], "log": [1, "'x' to 1"]},
    ),
    "a new file is empty": (
        [*WRITE_NEW_FILE, *SYNC_LOG],
        {"conf": [1, "'o' to 3"], "log": [1, "'x' to 1"], "next": [1]},
    ),
    "a truncated and rewritten file has its data once closed, and the drive is done": (
        [("close", 0), ("open", 0, "conf", "empty"), ("write", 0, 0, 3, "n"), ("close", 0), *SYNC_LOG],
        {"conf": [1, "'n' to 3"], "log": [1, "'x' to 1"]},
    ),
    "a truncated and rewritten file is empty until closed": (
        [("open", 0, "conf", "empty"), ("write", 0, 0, 3, "n"), *SYNC_LOG],
        {"conf": [1], "log": [1, "'x' to 1"]},
    ),
    "data appended within a block becomes zeros": (
        [("write", 0, 3, 3, "n"), *SYNC_LOG],
        {"conf": [1, "'o' to 3", "'\\x00' to 6"], "log": [1, "'x' to 1"]},
    ),
    "a mode and an extended attribute are lost": (
        [("chmod", "conf", 0o755), ("setxattr", "conf", "2")],
        {"conf": [1, "'o' to 3"], "log": [1]},
    ),
    "a mode and an extended attribute are kept by any commit": (
        [("chmod", "conf", 0o755), ("setxattr", "conf", "2"), *SYNC_LOG],
        {"conf": [1, "'o' to 3", "user.version=2", "executable"], "log": [1, "'x' to 1"]},
    ),
    "directory changes are durable after 5 s": (
        [*WRITE_NEW_FILE, ("5 s pass",)],
        {"conf": [1, "'o' to 3"], "log": [1], "next": [1]},
    ),
    "data is durable after 36 s": (
        [*WRITE_NEW_FILE, ("36 s pass",)],
        {"conf": [1, "'o' to 3"], "log": [1], "next": [1, "'n' to 3"]},
    ),
    "fsync of an unchanged file does not commit": (
        [*WRITE_NEW_FILE, ("fsync", 1)],
        {"conf": [1, "'o' to 3"], "log": [1]},
    ),
    "fsync of a directory commits": (
        [*WRITE_NEW_FILE, ("sync_directory", ".")],
        {"conf": [1, "'o' to 3"], "log": [1], "next": [1]},
    ),
    "fdatasync after an overwrite does not commit": (
        [("open", 2, "next", "new"), ("write", 0, 0, 1, "n"), ("fdatasync", 0)],
        {"conf": [1, "'n' to 1", "'o' to 3"], "log": [1]},
    ),
    "fdatasync after truncating to the same size does not commit": (
        [("open", 2, "next", "new"), ("truncate", 0, 3), ("fdatasync", 0)],
        {"conf": [1, "'o' to 3"], "log": [1]},
    ),
    "fdatasync after the first write to a preallocated block commits": (
        [
            ("allocate", 1, ALLOCATE, 0, 4096),
            ("fsync", 1),
            ("open", 2, "next", "new"),
            ("write", 1, 0, 1, "n"),
            ("fdatasync", 1),
        ],
        {"conf": [1, "'o' to 3"], "log": [1, "'n' to 1", "'\\x00' to 4096"], "next": [1]},
    ),
}
"""For each behavior that the manual describes, a program that shows it and the files that survive."""


@pytest.mark.parametrize("rule", RULES)
def test_documented_behavior_holds_on_both_disks(replayer: ReplayerProcess, rule: str) -> None:
    program, survived = RULES[rule]
    assert assert_same_result(replayer, SYNCED_FILES + program) == survived


@settings(max_examples=PROGRAMS, phases=[Phase.generate])
@given(program=programs)
def test_a_power_loss_without_a_seed_leaves_the_same_as_ext4(
    replayer: ReplayerProcess, program: list[Call]
) -> None:
    assert_same_result(replayer, [*split_by_pages(program)])


def split_by_pages(program: list[Call]) -> Iterator[Call]:
    """Split writes at page boundaries, because newer kernels write back a larger write as one unit."""
    for name, *arguments in program:
        if name == "write":
            slot, offset, size, letter = arguments
            for page in range(offset // ext4.BLOCK, (offset + size - 1) // ext4.BLOCK + 1):
                begin = max(offset, page * ext4.BLOCK)
                yield name, slot, begin, min(offset + size, (page + 1) * ext4.BLOCK) - begin, letter
        else:
            yield name, *arguments


class BackgroundWork:
    """Records the background work that a seed simulates, so that it can be forced on the real ext4."""

    def __init__(self, disk: SimulatedDisk, opened: dict[str, int], monkeypatch: pytest.MonkeyPatch) -> None:
        self.then: list[Call] = []
        self.committed = 0
        """The number of changes that an earlier commit has made durable."""
        self.is_reproducible = True
        """This is False if a removed and closed file is written back, which the real ext4 has dropped."""
        node_ids = {inode.content.model: number for number, inode in disk.inodes if inode.content}
        slots = {inode: int(slot) for slot, inode in opened.items()}
        commit, commit_first = ext4.Ext4Journal.commit, ext4.Ext4Journal.commit_first
        write_back = ext4.Ext4File.write_back

        def record_commit(journal: ext4.Ext4Journal) -> None:
            self.then.append(("commit",))
            commit(journal)

        def record_commit_first(journal: ext4.Ext4Journal, count: int) -> None:
            self.committed = count
            commit_first(journal, count)

        def record_write_back(file: ext4.Ext4File, blocks: Any = None) -> dict[int, bytes]:
            if blocks:
                number = node_ids[file]
                slot, path = slots.get(number, -number), disk.inodes.relative_path(number)
                self.is_reproducible &= slot >= 0 or path is not None
                self.then.append(("write_back", slot, path, sorted(blocks)))
            return write_back(file, blocks)

        monkeypatch.setattr(ext4.Ext4Journal, "commit", record_commit)
        monkeypatch.setattr(ext4.Ext4Journal, "commit_first", record_commit_first)
        monkeypatch.setattr(ext4.Ext4File, "write_back", record_write_back)
        # A commit during a writeback cannot be forced. `test_racing_ext4.py` covers that.
        monkeypatch.setattr(ext4.Ext4File, "start_write_back", lambda _: None)
        # A torn write cannot be forced on the real disk.
        monkeypatch.setattr(ext4.Ext4File, "tear", lambda file, block, _: file.write_back([block]))


@settings(max_examples=PROGRAMS, phases=[Phase.generate])
@given(program=programs, seed=st.integers(0, 99))
def test_a_seeded_power_loss_leaves_a_state_that_ext4_can_produce(
    replayer: ReplayerProcess, program: list[Call], seed: int
) -> None:
    """The commits and writebacks that the seed has chosen are forced on the real disk."""
    program = [*split_by_pages(program)]
    with simulated_disk(replayer) as (disk, clock, backing), pytest.MonkeyPatch.context() as monkeypatch:
        results, lengths = list[str | None](), list[int]()
        for step in program:
            results += run_on_simulated_disk(replayer, [step], disk, clock)
            with disk.lock:
                disk.catch_up()
            lengths.append(len(disk.journal.changes))
        work = BackgroundWork(disk, replayer("inodes"), monkeypatch)
        disk.lose_power(seed)
        survived = tree(backing)
    # On the real disk, a commit can be forced only between calls, not between two changes of one call.
    last_commit = max((number for number, length in enumerate(lengths) if not length), default=-1)
    commit_points = [
        number for number, length in enumerate(lengths) if number > last_commit and length == work.committed
    ]
    assume(work.is_reproducible and (not work.committed or commit_points))
    tries = (commit_points[:3] or [-1]) * ATTEMPTS
    found = (run_on_ext4(replayer, program, number, tuple(work.then))[1] for number in tries)
    assert survived in found, (program, work.then, commit_points)
