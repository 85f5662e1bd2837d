"""Replaces a file in one step, so that a reader sees either its old or its new content."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def replacing(path: Path) -> Iterator[Path]:
    """Yield the path of a draft beside a file, and rename the draft to `path` if the block succeeds.

    Each draft has its own name, so concurrent writers do not mix their content. Nothing is synced to disk.
    """
    draft = path.with_name(f".cutheal-{os.urandom(4).hex()}.draft")
    try:
        yield draft
        draft.replace(path)
    finally:
        draft.unlink(missing_ok=True)


def write_atomically(path: Path, text: str) -> None:
    """Replace a file with text in UTF-8."""
    with replacing(path) as draft:
        draft.write_text(text, encoding="utf-8")
