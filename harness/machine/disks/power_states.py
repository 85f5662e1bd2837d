"""What ext4 may have done with unsynced work by itself, in the last moment before a power loss.

Each function only makes the model commit or write back something. The rollback discards the rest.
"""

from collections.abc import Callable
from random import Random
from typing import Literal

from cutheal.harness.machine.disks.ext4 import BLOCK, SECTOR, Ext4File, Ext4Journal

PowerState = Literal["nothing", "names", "torn"] | int
"""What a disk keeps of the unsynced work. A number is the seed for a random part."""

NAMED_STATES: tuple[PowerState, ...] = ("nothing", "names", "torn")


def keep(state: PowerState, journal: Ext4Journal, path_of: Callable[[Ext4File], str | None]) -> None:
    """Make durable what a state has of the unsynced work."""
    if isinstance(state, int):
        # Seeding by path makes the result for one file independent of the other files.
        _keep_at_random(journal, Random(state), lambda file: Random(f"{state} {path_of(file)}"))
    elif state != "nothing":
        for file in journal.dirty_files if state == "torn" else ():
            _write_back_up_to(file, _cut_of(file))
        journal.commit()


def _cut_of(file: Ext4File) -> int:
    """Return an offset near the middle of a file's last write, or else of its dirty blocks."""
    write = file.last_long_write
    middle = (write.start + write.stop) // 2
    for unit in (BLOCK, SECTOR):
        for cut in (middle // unit * unit, middle // unit * unit + unit):
            is_possible = file.can_tear(cut // BLOCK) if cut % BLOCK else cut // BLOCK in file.dirty
            if write.start < cut < write.stop and is_possible:
                return cut
    return sorted(file.dirty)[len(file.dirty) // 2] * BLOCK


def _write_back_up_to(file: Ext4File, offset: int) -> None:
    last_block, part_bytes = divmod(offset, BLOCK)
    file.write_back([block for block in file.dirty if block < last_block])
    if part_bytes:
        file.tear(last_block, part_bytes)


def _keep_at_random(journal: Ext4Journal, random: Random, random_for: Callable[[Ext4File], Random]) -> None:
    if random.random() < 0.5:
        # The kernel was writing back each file from its beginning, and committed the transaction.
        for file in journal.dirty_files:
            _write_back_random_prefix(file, random_for(file))
        journal.commit()
    elif (committed := random.randint(0, len(journal.changes))) >= max(1, journal.atomic_prefix):
        # The kernel committed earlier, and the later changes were in the next transaction.
        journal.commit_first(committed)
    # In either case, it was writing back mapped blocks when the power failed.
    for file in journal.dirty_files:
        _write_back_random_blocks(file, random_for(file))


def _write_back_random_prefix(file: Ext4File, random: Random) -> None:
    blocks = sorted(file.dirty)
    file.write_back(blocks[: random.randint(0, len(blocks))])
    if random.random() < 0.25:
        file.start_write_back()


def _write_back_random_blocks(file: Ext4File, random: Random) -> None:
    """Write back a random subset of the mapped dirty blocks. The last of them may be torn."""
    probability = random.random()
    chosen = [block for block in sorted(filter(file.can_tear, file.dirty)) if random.random() < probability]
    if chosen and random.random() < 0.5:
        file.tear(chosen.pop(), SECTOR * random.randrange(1, BLOCK // SECTOR))
    file.write_back(chosen)
