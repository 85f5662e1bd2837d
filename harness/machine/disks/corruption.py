"""Corrupts the files in a disk's backing directory, by flipping bits (bit rot) or by truncating them."""

import os
from pathlib import Path
from random import Random
from typing import NamedTuple


class Damage(NamedTuple):
    """A position at which a file was changed. The path is relative to the backing directory."""

    path: str
    offset: int
    inode_number: int


class _FlippedBit(NamedTuple):
    damage: Damage
    mask: int
    corrupted_byte: int


class FileCorrupter:
    """Damages the files that match a pattern of `Path.glob`, and can restore flipped bits.

    Example:
        `FileCorrupter(backing).flip_bits("**/*.blk", count=1, seed=7)`
    """

    def __init__(self, backing: Path) -> None:
        self._backing = backing.resolve()
        self._flipped: list[_FlippedBit] = []

    def flip_bits(self, pattern: str, count: int, seed: int) -> list[Damage]:
        """Flip one bit in each of `count` random bytes of the matching files. Raises ValueError."""
        random = Random(seed)
        sizes = {path: path.stat().st_size for path in self._matching_files(pattern)}
        total_bytes = sum(sizes.values())
        if not total_bytes:
            raise ValueError(f"no file that matches {pattern!r} has any data to corrupt")
        if count > total_bytes:
            raise ValueError(f"count is {count}, but the files matching {pattern!r} have {total_bytes} bytes")
        damages = []
        for position in sorted(random.sample(range(total_bytes), count)):
            path, offset = _locate(sizes, position)
            mask = 1 << random.randrange(8)
            damage = self._damage(path, offset)
            self._flipped.append(_FlippedBit(damage, mask, _flip(path, offset, mask)))
            damages.append(damage)
        return damages

    def restore_bits(self) -> list[Damage]:
        """Flip back the bits that have not been overwritten since, and return their positions."""
        restored = []
        for damage, mask, corrupted_byte in reversed(self._flipped):
            path = self._backing / damage.path
            is_same_file = path.exists() and path.stat().st_ino == damage.inode_number
            if is_same_file and _read_byte(path, damage.offset) == corrupted_byte:
                _flip(path, damage.offset, mask)
                restored.append(damage)
        self._flipped.clear()
        return restored

    def truncate(self, pattern: str, size: int) -> list[Damage]:
        """Truncate the matching files that are longer than `size` bytes. Raises ValueError."""
        longer = [path for path in self._matching_files(pattern) if path.stat().st_size > size]
        if not longer:
            raise ValueError(f"no file that matches {pattern!r} is longer than {size} bytes")
        for path in longer:
            os.truncate(path, size)
        return [self._damage(path, size) for path in longer]

    def _matching_files(self, pattern: str) -> list[Path]:
        """Return the regular files that match, without those that a link or `..` leads to outside."""
        if not pattern or Path(pattern).is_absolute():
            raise ValueError(f"expected a relative glob pattern, such as '**/*.blk', got {pattern!r}")
        return sorted(
            path
            for path in self._backing.glob(pattern)
            if path.is_file() and not path.is_symlink() and path.resolve().is_relative_to(self._backing)
        )

    def _damage(self, path: Path, offset: int) -> Damage:
        return Damage(str(path.relative_to(self._backing)), offset, path.stat().st_ino)


def _locate(sizes: dict[Path, int], position: int) -> tuple[Path, int]:
    """Return the file and the offset of a position in the concatenation of these files."""
    for path, size in sizes.items():
        if position < size:
            return path, position
        position -= size
    raise IndexError(position)


def _flip(path: Path, offset: int, mask: int) -> int:
    """Flip the bits of a mask in one byte of a file, and return the new byte."""
    flipped = (_read_byte(path, offset) or 0) ^ mask
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(bytes([flipped]))
    return flipped


def _read_byte(path: Path, offset: int) -> int | None:
    """Return one byte of a file, or None beyond its end."""
    with path.open("rb") as file:
        file.seek(offset)
        data = file.read(1)
    return data[0] if data else None
