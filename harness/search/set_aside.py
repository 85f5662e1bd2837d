"""The runs of a search that count as neither passed nor failed, grouped by cause.

A run is set aside in these cases:

- A fault could not be applied.
- The cluster did not start, or had no free slots for another node.
- The checker was inconclusive.
- The test was skipped, or failed before its first fault.
- The failure had to be reproduced, and was not.
"""

import re
import shutil
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from cutheal.output.excerpt import pluralize

BUNDLES_PER_CAUSE = 20
"""Later bundles with the same cause are deleted, so that a long search does not fill the disk."""

BUNDLES_SHOWN = 3

_NUMBER = re.compile(r"\d+(?:\.\d+)?")


class Cause(Struct, kw_only=True):
    """Why some runs were set aside, in the words of the first of them, and where their bundles are."""

    cause: str
    runs: int = 0
    bundles: list[str] = []


class SetAside:
    """Collects runs by cause. Causes that differ only in numbers, such as ports and durations, are one."""

    def __init__(self) -> None:
        self._causes: dict[str, Cause] = {}

    def add(self, cause: str, bundle: str) -> None:
        """Count one run, and keep its bundle unless this cause has enough of them."""
        group = self._causes.setdefault(_NUMBER.sub("#", cause), Cause(cause=cause))
        group.runs += 1
        if not bundle:
            return
        if len(group.bundles) < BUNDLES_PER_CAUSE:
            group.bundles.append(bundle)
            return
        shutil.rmtree(bundle, ignore_errors=True)
        with suppress(OSError):
            Path(bundle).parent.rmdir()

    @property
    def causes(self) -> list[Cause]:
        """All causes, the most frequent first."""
        return sorted(self._causes.values(), key=lambda group: -group.runs)


def set_aside_lines(causes: Iterable[Cause]) -> Iterator[str]:
    """Yield the lines in which a command lists the runs that it set aside."""
    for group in causes:
        yield f"set aside {pluralize(group.runs, 'run')}: {group.cause}"
        yield from (f"  {bundle}" for bundle in group.bundles[:BUNDLES_SHOWN])
        if more := len(group.bundles[BUNDLES_SHOWN:]):
            yield f"  and {more} more, which --json lists"
