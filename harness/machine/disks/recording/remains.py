"""Says how the files after a power loss differ from those that the node saw."""

import re
from hashlib import blake2b
from typing import NamedTuple

from cutheal.harness.machine.disks.ext4 import BLOCK, DurableState
from cutheal.harness.machine.disks.file_content import FileContent
from cutheal.harness.machine.disks.power_states import PowerState
from cutheal.harness.machine.disks.recording.control import Remains
from cutheal.harness.machine.disks.simulated_disk import SimulatedDisk
from cutheal.output.excerpt import printable

_UNDONE = {
    "made": "`{}` does not exist",
    "removed": "`{}` is back",
    "renamed": "`{}` is not renamed to `{}`",
    "exchanged": "`{}` is not exchanged with `{}`",
}

_SIDE_FILE = re.compile(r"(^|/)(LOG|LOCK)$|[.-](shm|pid|lock)$")
"""These nearly always lose something, and seldom explain a failure, so they are listed last."""


class _Damage(NamedTuple):
    """What is wrong with one file, as a phrase, and as a digest of its size and of the blocks that differ."""

    phrase: str
    digest: str


def lose_power(disk: SimulatedDisk, state: PowerState) -> Remains:
    """Cut the power of a disk that keeps a state, and describe what it has lost."""
    disk.catch_up()
    was_durable, unsynced = disk.journal.is_idle, disk.journal.durable_states()
    disk.keep(state)
    node_ids = disk.node_ids()
    damages: dict[int, _Damage] = {}
    for model, durable in disk.journal.durable_states().items():
        has_kept_data = durable.blocks != unsynced[model].blocks
        if damage := _damage_of(disk.inodes.content(node_ids[model]), durable, has_kept_data=has_kept_data):
            damages[node_ids[model]] = damage
            disk.inodes.acquire(node_ids[model])  # Its path is known only after the rollback.
        disk.inodes.close_excess_fds()
    rollback = disk.lose_power(None)
    files = {}
    for node_id, damage in damages.items():
        if path := disk.inodes.relative_path(node_id):
            files[printable(path)] = damage
        disk.inodes.release(node_id)
    phrases = {path: f"`{path}` {files[path].phrase}" for path in sorted(files)}
    of_side_files = [phrases.pop(path) for path in list(phrases) if _SIDE_FILE.search(path)]
    losses = list(phrases.values())
    losses += [_UNDONE[kind].format(*map(printable, paths)) for kind, *paths in rollback.names]
    losses += [f"`{printable(path)}` has its old attributes" for path in sorted(rollback.attributes)]
    identity = repr((sorted(files.items()), rollback.names, sorted(rollback.attributes)))
    return Remains(
        list(dict.fromkeys(losses + of_side_files)), blake2b(identity.encode()).hexdigest(), was_durable
    )


def _damage_of(content: FileContent, durable: DurableState, *, has_kept_data: bool) -> _Damage | None:
    size = content.model.size
    digest, has_wrong_data, has_only_zeros = blake2b(b"%d" % durable.size), False, True
    for block, old_data in sorted(durable.blocks.items()):
        visible_bytes = max(0, min(BLOCK, durable.size - block * BLOCK))
        old, new = (
            data.ljust(BLOCK, b"\0")[:visible_bytes] for data in (old_data, content.read_block(block))
        )
        if old != new:
            digest.update(b"%d:%b" % (block, old))
            has_wrong_data = True
            has_only_zeros &= new.startswith(old.rstrip(b"\0"))
    if has_wrong_data and has_kept_data:
        phrase = "has only a part of its last writes"
    elif has_wrong_data and has_only_zeros and durable.size == size:
        phrase = "has its size, but not its data"
    elif has_wrong_data or durable.size > size:
        phrase = "lacks its last changes"
    elif durable.size < size:
        phrase = f"has only {durable.size:,} of its {size:,} bytes" if durable.size else "is empty"
    else:
        return None
    return _Damage(phrase, digest.hexdigest())
