"""Names the keys and values of one check, and remembers which story each key belongs to."""

import re
from collections.abc import Callable, Collection, Iterable, Iterator
from copy import copy
from itertools import count, islice
from typing import NamedTuple

from cutheal.harness.cluster.replication.rules.stories import (
    BULK_STORIES,
    DELETE,
    LIMIT_STORIES,
    LOAD_STORIES,
    ONE_NODE_RACES,
    RESTORE,
    STREAM_STORIES,
    TWO_NODE_RACES,
    WRITE,
    Action,
    Story,
)

_CANDIDATES_MAX = 50
"""So many keys are offered to a predicate before one is taken regardless."""

_VALUE = re.compile(r"\bv\d+\b")
_SERIES = re.compile(r"[a-z]-(\d{1,4})-\d")


class Change(NamedTuple):
    """A write or a delete, and the node that is to be sent it. The value None stands for a delete."""

    node: str
    key: str
    value: str | None


class Keys:
    """The keys of one check. A key such as `delete-1-7` has a story's name, the series, and a unique number.

    Several threads may create keys and values at once, because each takes its own number from a counter.

    Args:
        series: The number of the check among those of its cluster, which keeps their keys apart.
        selected: The names of the stories that the test wants to be played.
    """

    def __init__(self, series: int, selected: Collection[str]) -> None:
        self.selected = selected
        self.stories: dict[str, Story] = {}
        """The story of each key that is checked."""
        self.first_values: dict[str, str] = {}
        """The value of each such key before its story. A story that begins without one may restore it too."""
        self.skipped: dict[str, str] = {}
        """For a key whose story was not played to its end, a sentence that says so."""
        self._series = series
        self._key_numbers, self._value_numbers = count(1), count(1)
        self._names: dict[str, str] = {}
        """The name of each key by its number. That of "delete-1-7:a:b" is "delete-1-7"."""
        self._checked: dict[str, str] = {}
        """The whole key of each name. The keys of `new_unchecked` are missing here."""
        self._key_of_entry: dict[str, str | None] = {}
        self._number_pattern = re.compile(rf"-{series}-(\d+)")

    def new(
        self,
        story: Story,
        *,
        suffix: str = "",
        first_value: str | None = None,
        prefers: Callable[[str], bool] = lambda _key: True,
    ) -> str:
        """Return an unused key for a story, and if possible one that a predicate prefers."""

        def key_of(number: int) -> str:
            return f"{story.name}-{self._series}-{number}{suffix}"

        preferred = (
            number for number in islice(self._key_numbers, _CANDIDATES_MAX) if prefers(key_of(number))
        )
        number = next(preferred, None) or next(self._key_numbers)
        name = self._names[str(number)] = key_of(number).removesuffix(suffix)
        key = self._checked[name] = key_of(number)
        self.first_values[key] = self.new_value() if first_value is None else first_value
        self.stories[key] = story
        return key

    def fork(self) -> Keys:
        """Return a copy whose new keys are not checked here, and still differ from those of the original."""
        other = copy(self)
        other.stories, other.first_values, other.skipped = dict(self.stories), dict(self.first_values), {}
        return other

    def new_unchecked(self, suffix: str) -> str:
        """Return an unused key whose value does not matter."""
        number = next(self._key_numbers)
        name = self._names[str(number)] = f"trial-{self._series}-{number}"
        return name + suffix

    def new_value(self) -> str:
        """Return an unused value."""
        return f"v{next(self._value_numbers)}"

    def renewed(self, key: str, value: str | None) -> str | None:
        """Return the value with which to repeat a change that has failed.

        A write with an unknown outcome stays legal forever, and would excuse the return of an equal value.
        """
        if value is None or not _VALUE.fullmatch(value):  # An unusual value is the point of its story.
            return value
        new = self.new_value()
        if self.first_values.get(key) == value:
            self.first_values[key] = new
        return new

    def new_values(self, key: str, actions: Iterable[Action]) -> list[str | None]:
        """Return what each action writes. None stands for a delete."""
        fixed = {RESTORE: self.first_values[key], DELETE: None}
        return [self.new_value() if action is WRITE else fixed[action] for action in actions]

    def select(self, stories: Iterable[Story]) -> list[Story]:
        """Return those stories that are to be played."""
        return [story for story in stories if story.name in self.selected]

    def without_bulk(self) -> list[str]:
        """Return all keys but the large ones, and the many of a backlog, a stream or a race."""
        bulk = {
            *LIMIT_STORIES,
            *LOAD_STORIES,
            *BULK_STORIES,
            *STREAM_STORIES,
            *TWO_NODE_RACES,
            *ONE_NODE_RACES,
        }
        return [key for key, story in self.stories.items() if story not in bulk]

    def key_of_entry(self, entry: str) -> str | None:
        """Return the key that an entry is named after, like `/items/delete-1-7`, if it has exactly one."""
        if entry not in self._key_of_entry:
            names = set(self._names_in(entry))
            self._key_of_entry[entry] = self._checked.get(names.pop()) if len(names) == 1 else None
        return self._key_of_entry[entry]

    def disown(self, entries: Iterable[str]) -> None:
        """Record that some entries are older than the check, and belong to no key, whatever their names."""
        self._key_of_entry = dict.fromkeys(entries)

    def are_only_trials_in(self, text: str) -> bool:
        """Return whether a text contains a key of `new_unchecked`, and no other."""
        names = set(self._names_in(text))
        return bool(names) and names.isdisjoint(self._checked)

    def is_leftover(self, text: str) -> bool:
        """Return whether a text has what looks like a key of an earlier check, which has had its verdict."""
        return any(0 < int(series) < self._series for series in _SERIES.findall(text))

    def are_named_in(self, text: str) -> bool:
        """Return whether a text contains any of the keys."""
        return any(self._names_in(text))

    def are_mentioned_in(self, text: str) -> bool:
        """Return whether a text contains any of the keys, or something that looks like one of the values."""
        return self.are_named_in(text) or bool(_VALUE.search(text))

    def _names_in(self, text: str) -> Iterator[str]:
        """Yield the keys in a text without their suffixes. A store may escape those, or change the case."""
        for match in self._number_pattern.finditer(text):
            name = self._names.get(match[1])
            if name and text[max(0, match.end() - len(name)) : match.end()].lower() == name:
                yield name
