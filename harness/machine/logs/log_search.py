"""Searches a part of a large log in bounded memory. Only blocks with a keyword are decoded."""

from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

_BLOCK_BYTES = 1 << 20
"""A longer line is taken for several lines."""


def line_start(path: Path, offset_bytes: int) -> int:
    """Return the offset at which the line around an offset begins."""
    begin_bytes = max(0, offset_bytes - _BLOCK_BYTES)
    with suppress(FileNotFoundError), path.open("rb") as file:
        for size_bytes in (1, offset_bytes - begin_bytes):  # Most logs end with a newline.
            start = file.seek(max(begin_bytes, offset_bytes - size_bytes))
            if after_newline := file.read(offset_bytes - start).rfind(b"\n") + 1:
                return start + after_newline
    return offset_bytes if begin_bytes else 0


def blocks_with(
    keywords: Collection[str], path: Path, begin_bytes: int, end_bytes: int
) -> Iterator[list[str]]:
    """Yield the lines between two offsets in blocks, except blocks with none of the lowercase keywords."""
    encoded = [keyword.encode() for keyword in keywords]
    with suppress(FileNotFoundError), path.open("rb") as file:
        file.seek(begin_bytes)
        while block := file.read(max(0, min(_BLOCK_BYTES, end_bytes - file.tell()))):
            block += file.readline(min(_BLOCK_BYTES, end_bytes - file.tell()))
            lowercase = block.lower()
            if any(keyword in lowercase for keyword in encoded):
                yield block.decode(errors="backslashreplace").splitlines()
