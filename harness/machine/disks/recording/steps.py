"""The steps of a recording: each change of a file or a name, and each sync, as people would describe it."""

import json
from collections.abc import Iterator
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

from cutheal.output.excerpt import printable


class Action(StrEnum):
    """What a step does. Each value is a phrase with places for the step's paths."""

    WRITE = "writing `{}`"
    WRITE_MAPPED = "writing `{}` through a mapping"
    """The kernel writes back pages that a process has changed at some earlier time."""
    TRUNCATE = "truncating `{}`"
    """The file gets shorter. Some programs make that call after every write, and mostly without an effect."""
    RESIZE = "resizing `{}`"
    ALLOCATE = "allocating space in `{}`"
    SET_ATTRIBUTES = "changing the attributes of `{}`"
    CREATE = "creating `{}`"
    REMOVE = "removing `{}`"
    RENAME = "renaming `{}` to `{}`"
    SYNC = "syncing `{}`"
    SYNC_ALL = "syncing all files"


class Step(NamedTuple):
    """One step of a node.

    Args:
        time: The CLOCK_MONOTONIC time after the step was done, and before the node learned of that.
        action: What the step does.
        paths: The files that it is about, relative to the data directory.
        crossed_unit: For a write that goes beyond one block, or else one sector, the size of that in bytes.
            A power loss can cut only such a write.
    """

    time: float
    action: Action
    paths: tuple[str, ...]
    crossed_unit: int = 0

    def __str__(self) -> str:
        return self.action.format(*map(printable, self.paths)).replace("`.`", "the data directory")

    @property
    def is_sync(self) -> bool:
        """Whether the step only makes earlier ones durable."""
        return self.action in (Action.SYNC, Action.SYNC_ALL)

    def to_line(self) -> str:
        """Return the step as a line for `read_steps`."""
        return json.dumps([self.time, self.action.name, self.crossed_unit, *self.paths]) + "\n"


def read_steps(path: Path) -> Iterator[Step]:
    """Yield the steps of a file, oldest first."""
    with path.open(encoding="ascii") as lines:
        for line in lines:
            time, action, crossed_unit, *paths = json.loads(line)
            yield Step(time, Action[action], tuple(paths), crossed_unit)
