"""Differential tests: after the same operations, a power loss leaves the same files as on a real ext4.

`PROGRAMS=10000 pytest -n0 tests/machine/disks/test_against_ext4.py` generates more sequences of operations.
"""

import json
import os
import re
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Thread
from typing import Any

import pytest
from hypothesis import Phase, assume, given, settings
from hypothesis import strategies as st

from cutheal.harness.machine.disks import ext4
from cutheal.harness.machine.disks.fuse_session import FuseSession
from cutheal.harness.machine.disks.mount import ACK
from cutheal.harness.machine.disks.simulated_disk import SimulatedDisk
from tests.machine.disks.replayer import tree

PROGRAMS = int(os.environ.get("PROGRAMS", "15"))
ATTEMPTS = 3
"""A mismatch is retried, because a `sync()` in any other process also syncs the real ext4."""

Call = tuple[Any, ...]
Tree = dict[str, Any]


class ReplayerProcess:
    """Calls the methods of `Replayer` in a child process, which has its own mount namespace."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def __call__(self, call: str, *arguments: Any) -> Any:
        assert self._process.stdin
        assert self._process.stdout
        self._process.stdin.write(json.dumps([call, *arguments]) + "\n")
        self._process.stdin.flush()
        return json.loads(self._process.stdout.readline())


@pytest.fixture(scope="module")
def replayer(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ReplayerProcess]:
    """The replayer process. The tests are skipped if it cannot mount an ext4 image, which needs root."""
    command = [sys.executable, "-m", "tests.machine.disks.replayer", str(tmp_path_factory.mktemp("mounts"))]
    root = Path(__file__).parents[3]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, cwd=root, text=True, **pipes) as process:
        replayer = ReplayerProcess(process)
        try:
            replayer("mount_ext4")
        except (json.JSONDecodeError, BrokenPipeError):
            reason = process.communicate()[1].splitlines()[-1]
            pytest.skip(f"no ext4 can be mounted here: {reason}")
        replayer("power_off_ext4")
        yield replayer
        process.stdin.close()


class ManualClock:
    """A clock that advances only when the test sets it."""

    now = 0.0

    def __call__(self) -> float:
        return self.now


@contextmanager
def simulated_disk(replayer: ReplayerProcess) -> Iterator[tuple[SimulatedDisk, ManualClock, Path]]:
    """Serve a simulated disk to the replayer. Yield it with its clock and its backing directory."""
    with tempfile.TemporaryDirectory() as name, socket.socket(socket.AF_UNIX) as server:
        directory, clock = Path(name), ManualClock()
        for subdirectory in ("backing", "trash"):
            (directory / subdirectory).mkdir()
        disk = SimulatedDisk(directory / "backing", directory / "trash", clock)
        server.bind(f"{name}/mounts")
        server.listen()

        def serve() -> None:
            connection, _ = server.accept()
            with connection:
                session = FuseSession(socket.recv_fds(connection, 64, 1)[1][0], disk, (0, 0))
                connection.sendall(ACK)
            session.serve()

        thread = Thread(target=serve)
        thread.start()
        replayer("mount_simulated", f"{name}/mounts")
        try:
            yield disk, clock, directory / "backing"
        finally:
            replayer("unmount_simulated")
            thread.join()
            for _, inode in disk.inodes:  # only the root and the trash remain
                os.close(inode.fd)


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
    replayer: ReplayerProcess, program: list[Call], clock: ManualClock
) -> list[str | None]:
    """Run a program on the simulated disk, and return the result of each call."""
    results = []
    for name, *arguments in program:
        if name.endswith(" s pass"):
            clock.now += int(name.split()[0])
        else:
            results.append(replayer("do", name, *arguments))
    return results


def assert_same_result(replayer: ReplayerProcess, program: list[Call]) -> Tree:
    """Run a program on both disks, assert that they agree, and return the surviving files."""
    for _ in range(ATTEMPTS):
        real = run_on_ext4(replayer, program)
        with simulated_disk(replayer) as (disk, clock, backing):
            results = run_on_simulated_disk(replayer, program, clock)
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
    "a file that replaces another one keeps its data": (
        [*WRITE_NEW_FILE, ("rename", "next", "conf"), *SYNC_LOG],
        {"conf": [1, "'n' to 3"], "log": [1, "'x' to 1"]},
    ),
    "a new file is empty": (
        [*WRITE_NEW_FILE, *SYNC_LOG],
        {"conf": [1, "'o' to 3"], "log": [1, "'x' to 1"], "next": [1]},
    ),
    "a truncated and rewritten file keeps its data once closed": (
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
            results += run_on_simulated_disk(replayer, [step], clock)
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
