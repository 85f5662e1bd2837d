"""How the seed of a power loss selects the unsynced data and directory changes that survive.

`test_against_ext4.py` shows that a real ext4 can produce the same results.
"""

import os
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from random import Random

import pytest

from cutheal.harness.machine.disks.ext4 import BLOCK, Ext4File
from cutheal.harness.machine.disks.inodes import ROOT, DirectoryEntry
from cutheal.harness.machine.disks.simulated_disk import SimulatedDisk
from tests.machine.disks.replayer import tree

BLOCKS = 6
SEEDS = range(80)
FALLOCATE_MODES = [0, 3]
"""The first allocates, and the second punches a hole without changing the size."""


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[SimulatedDisk]:
    """A disk in this process. It never closes its descriptors, so this fixture does."""
    for name in ("backing", "trash"):
        (tmp_path / name).mkdir()
    yield SimulatedDisk(tmp_path / "backing", tmp_path / "trash", lambda: 0.0)
    for descriptor in Path("/proc/self/fd").iterdir():
        if Path(os.path.realpath(descriptor)).is_relative_to(tmp_path):
            os.close(int(descriptor.name))


def look_up(disk: SimulatedDisk, path: str) -> int:
    """Look up a path and keep a reference to it, as the kernel does. Return its node ID."""
    node_id = ROOT
    for name in Path(path).parts:
        node_id = disk.inodes.lookup(node_id, name)
        disk.inodes.acquire(node_id)
    return node_id


def create_file(disk: SimulatedDisk, directory: Path, name: str, data: bytes) -> int:
    (directory / name).write_bytes(data)
    return look_up(disk, name)


def overwrite_and_lose_power(disk: SimulatedDisk, file: Path, node_id: int, seed: int | None) -> bytes:
    """Sync old data, overwrite it with twice as much new data, and return what a power loss leaves."""
    disk.inodes.content(node_id).truncate(0)
    disk.write(node_id, memoryview(b"o" * BLOCK * BLOCKS), 0, os.O_DSYNC)
    disk.write(node_id, memoryview(b"n" * BLOCK * BLOCKS * 2), 0, 0)
    losses = [loss.blocks + loss.blocks_kept for loss in disk.lose_power(seed).files.values()]
    survived = file.read_bytes()
    has_all_survived = survived == b"n" * BLOCK * BLOCKS * 2
    assert losses == ([] if has_all_survived else [BLOCKS * 2])
    return survived


def test_overwritten_blocks_survive_in_any_order_and_appended_ones_as_a_prefix(
    disk: SimulatedDisk, tmp_path: Path
) -> None:
    """Anything from none to all of them can survive, and an overwritten block can be torn."""
    node_id = create_file(disk, tmp_path / "backing", "data", b"")
    results = [overwrite_and_lose_power(disk, tmp_path / "backing" / "data", node_id, seed) for seed in SEEDS]
    heads, tails = (
        [survived[: BLOCK * BLOCKS] for survived in results],
        [survived[BLOCK * BLOCKS :] for survived in results],
    )
    assert {b"o" * BLOCK * BLOCKS, b"n" * BLOCK * BLOCKS} <= {*heads}
    assert any(b"no" in head and b"on" in head for head in heads)
    assert all({*tail.rstrip(b"\0")} <= {*b"n"} for tail in tails)
    assert any(tail.endswith(b"\0") for tail in tails)  # The commit has overtaken their writeback.
    assert {b"", b"n" * BLOCK * BLOCKS} < {*tails}
    assert {len(survived) % BLOCK for survived in results} == {0}
    assert any(
        b"no" in head[offset : offset + BLOCK] for head in heads for offset in range(0, len(head), BLOCK)
    )


def test_the_same_seed_gives_the_same_result_regardless_of_other_files(
    disk: SimulatedDisk, tmp_path: Path
) -> None:
    node_id = create_file(disk, tmp_path / "backing", "data", b"")
    results = [
        overwrite_and_lose_power(disk, tmp_path / "backing" / "data", node_id, seed) for seed in SEEDS[:8]
    ]
    create_file(disk, tmp_path / "backing", "another", b"")
    assert [
        overwrite_and_lose_power(disk, tmp_path / "backing" / "data", node_id, seed) for seed in SEEDS[:8]
    ] == results


def test_a_truncation_survives_completely_or_not_at_all(disk: SimulatedDisk, tmp_path: Path) -> None:
    """Old data never follows new data that was written after the truncation."""
    node_id = create_file(disk, tmp_path / "backing", "data", b"")
    results, survived = set(), b"o" * 100
    for seed in SEEDS:
        disk.inodes.content(node_id).truncate(0)
        disk.write(node_id, memoryview(b"o" * BLOCK * 2), 0, os.O_DSYNC)
        disk.inodes.content(node_id).truncate(len(survived))
        disk.write(node_id, memoryview(b"n" * BLOCK), len(survived), 0)
        disk.lose_power(seed)
        results.add((tmp_path / "backing" / "data").read_bytes())
    assert {b"o" * BLOCK * 2, survived + b"n" * BLOCK} <= results
    assert all({*data[len(survived) :]} <= {*b"n\0"} for data in results if len(data) < BLOCK * 2)


@pytest.mark.parametrize("synced", ["log", ".", "config"])
def test_a_sync_of_any_changed_file_makes_a_rename_durable(
    disk: SimulatedDisk, tmp_path: Path, synced: str
) -> None:
    """ext4 commits all directory changes together."""
    backing = tmp_path / "backing"
    for seed in (None, *SEEDS[:20]):
        create_file(disk, backing, "config", b"old")
        new, log = create_file(disk, backing, "config.new", b"new"), create_file(disk, backing, "log", b"")
        disk.names.rename(DirectoryEntry(ROOT, "config.new"), DirectoryEntry(ROOT, "config"))
        disk.write(log, memoryview(b"x"), 0, 0)
        disk.sync({"log": log, ".": ROOT, "config": new}[synced], only_data=False)
        assert disk.lose_power(seed).names == []
        assert (backing / "config").read_text() == "new"


def test_directory_changes_survive_as_a_prefix(disk: SimulatedDisk, tmp_path: Path) -> None:
    results = set()
    for seed in SEEDS:
        for name in "abc":
            disk.names.record_created(
                DirectoryEntry(ROOT, name), create_file(disk, tmp_path / "backing", name, b"")
            )
        disk.lose_power(seed)
        results.add("".join(paths_in(tmp_path / "backing")))
        for name in "abc":
            (tmp_path / "backing" / name).unlink(missing_ok=True)
    assert results == {"", "a", "ab", "abc"}


def test_preallocated_blocks_that_were_only_read_are_no_loss(disk, tmp_path):
    log = tmp_path / "backing" / "log"
    log.write_bytes(b"x" * BLOCK)
    content = disk.inodes.content(look_up(disk, "log"))
    content.allocate(0, BLOCKS * BLOCK, 0)
    disk.sync_all()
    before = log.read_bytes()

    content.truncate(0)

    assert disk.lose_power(None).files["log"].blocks == 1
    assert log.read_bytes() == before


def paths_in(directory: Path) -> list[str]:
    return sorted(str(path.relative_to(directory)) for path in directory.rglob("*"))


def change_random_file(disk: SimulatedDisk, backing: Path, random: Random) -> None:
    """Write, truncate or allocate a random file, within a block or across several."""
    files = [
        path for path in paths_in(backing) if (backing / path).is_file() and not (backing / path).is_symlink()
    ]
    if not files:
        return
    content = disk.inodes.content(look_up(disk, random.choice(files)))
    offset, size = (
        random.choice([0, 100, BLOCK - 1, BLOCK, 2 * BLOCK]),
        random.choice([1, 50, BLOCK, BLOCK + 1]),
    )
    match random.randrange(6):
        case 0:
            content.truncate(offset)
        case 1:
            content.allocate(offset, size, random.choice(FALLOCATE_MODES))
        case _:
            content.write(random.randbytes(1) * size, offset)


def change_random_name(disk: SimulatedDisk, backing: Path, random: Random) -> None:
    """Create, remove or rename a random directory entry."""
    directories = [".", *(path for path in paths_in(backing) if (backing / path).is_dir())]
    directory, other, name = random.choice(directories), random.choice(directories), random.choice("abc")
    path = backing / directory / name
    entry = DirectoryEntry(look_up(disk, directory), name)
    target = DirectoryEntry(look_up(disk, other), name)
    if not path.exists():
        random.choice((path.mkdir, path.touch, partial(path.symlink_to, __file__)))()
        disk.names.record_created(entry, look_up(disk, f"{directory}/{name}"))
    elif path.is_file() and random.getrandbits(1) and not (backing / other / name).is_dir():
        if (backing / other / name).exists():
            look_up(disk, f"{other}/{name}")
        disk.names.rename(entry, target)
    elif path.is_file() or not any(path.iterdir()):
        look_up(disk, f"{directory}/{name}")
        disk.names.remove(entry)


@pytest.mark.parametrize("open_max", [8, 1000])
@pytest.mark.parametrize("seed", range(2))
def test_random_changes_since_the_last_sync_are_rolled_back_exactly(
    disk: SimulatedDisk, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int, open_max: int
) -> None:
    """Nothing is written back in between. A low `open_max` forces files to be closed and reopened."""
    monkeypatch.setattr(Ext4File, "flush_on_replace", lambda _: None)
    disk.inodes.open_max = open_max
    backing, random = tmp_path / "backing", Random(seed)
    for _ in range(8):
        synced = tree(backing)
        for _ in range(40):
            change_random_name(disk, backing, random)
            change_random_file(disk, backing, random)
            disk.catch_up()
        if random.getrandbits(1):
            disk.lose_power(None)
            assert tree(backing) == synced
        disk.journal.sync()
    assert paths_in(tmp_path / "trash") == []
