"""Says which steps look alike. They do the same to paths that differ only in their numbers."""

import re
from collections import defaultdict
from collections.abc import Collection

from cutheal.harness.machine.disks.recording.steps import Action, Step

Shape = tuple[Action, tuple[str, ...]]
"""A step without the numbers in its paths."""

_NUMBER = re.compile(
    r"""
      [0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}  # a UUID
    | (?<=tmp)[._-]?\w{6,}                       # the random part of a temporary name
    | [0-9a-f]{6,}
    | \d+
    """,
    re.VERBOSE | re.IGNORECASE,
)
_BYTE = re.compile(r"(?<![^/])[0-9a-f]{2}(?![^/])", re.IGNORECASE)
"""A name that may be one byte of a hash, as in `ae/4f/...`. It may also be a word, such as `db` or `ca`."""

HASH_NAMES_MIN = 3
"""Such names count as numbers only where a directory has this many of them, because a hash scatters."""


class StepShapes:
    """The shapes of the steps of one recording."""

    def __init__(self, steps: Collection[Step]) -> None:
        self._paths = _without_numbers({path for step in steps for path in step.paths})

    def of(self, step: Step | None) -> Shape | None:
        """Return the shape of a step. None stands for the beginning or the end of the recording."""
        return None if step is None else (step.action, tuple(self._paths[path] for path in step.paths))


def _without_numbers(paths: Collection[str]) -> dict[str, str]:
    """Map each path of a recording to one in which every number is replaced with the same letter."""

    def directory_of(name: re.Match[str]) -> str:
        return _NUMBER.sub("N", _BYTE.sub("N", name.string[: name.start()]))

    names: dict[str, set[str]] = defaultdict(set)
    for path in paths:
        for name in _BYTE.finditer(path):
            names[directory_of(name)].add(name[0])

    def number_or_word(name: re.Match[str]) -> str:
        return "N" if len(names[directory_of(name)]) >= HASH_NAMES_MIN else name[0]

    return {path: _NUMBER.sub("N", _BYTE.sub(number_or_word, path)) for path in paths}
