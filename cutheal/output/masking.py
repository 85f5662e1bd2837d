"""Replaces secrets with `***` in what people pass on: the terminal, JUnit XML, job summaries and bundles.

A secret is found by its form (`secret_forms.py`), or because this process has learned its value. Only output
is masked, so exceptions and the files that nodes write keep their text.
"""

import html
import json
import os
import re
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache
from itertools import accumulate, islice
from typing import Any, cast
from urllib.parse import quote, quote_plus, unquote

from cutheal.output.secret_forms import (
    Span,
    find_secrets,
    find_suspects,
    is_secret_field,
    is_secret_setting,
    looks_like_token,
)

MASK = "***"

PSEUDONYM = re.compile(r"\*\*\*\d+\*\*\*")
"""Matches what `pseudonym` returns."""

GRAM_CHARS = 6
"""The shortest secret that is masked wherever it appears, and the shortest remainder of a shortened one."""

FRAGMENT_CHARS = 16
"""A part of a secret that is this long is masked even if nothing shows that it was cut off."""

SPELLINGS_MAX = 5000
"""Beyond this, `learn_from` learns nothing more, because each request of a test may have a new token."""

VALUE_CHARS_MAX = 10_000
VALUE_PARTS_MAX = 500
"""`learn_from_value` skips a longer string, and looks at only so many parts of a collection."""

_PLACES_PER_GRAM = 4
"""This bounds the work for a secret that repeats itself."""

_ORDINARY = re.compile(r"[A-Z]?[a-z]{1,10}|[A-Z]{1,10}|[\d.]{1,9}")
"""A password such as "postgres" is also a word or a number, so it is masked only where a form shows it."""

_OMISSIONS = [
    re.compile(mark) for mark in (r"\.\.\.+", "\u2026", r" \[\.\.\. \d{1,12} more characters \.\.\.\] ")
]
_DIFF_LINE = re.compile(r"  [-+] (.*)")
"""pytest's diff of two strings omits their common beginning and end without a mark."""
_COLOR = re.compile(r"((?:\x1b|\\{1,2}(?:x1b|u001b|033))\[[\d;:]{0,40}[mK])")
"""A terminal's escape sequence, also as a repr or JSON shows it. pytest puts them around each token."""
_COLOR_HINT = ("\x1b[", "1b[", "033[")
_PHRASE = re.compile(r"[a-z_.-]+")
_TOKEN = re.compile(r"\w[\w+=-]*")

_spellings: set[str] = set()
_short_spellings: list[str] = []
_places: dict[str, list[tuple[str, int]]] = {}
"""Maps each substring of `GRAM_CHARS` characters to the spellings that have it, and its offset in them."""


def masked(text: str, substitute: Callable[[str], str] | None = None) -> str:
    """Return a text without the secrets that have been learned, or that have the form of one.

    `substitute` returns what replaces a secret, instead of `MASK`.
    """
    return _replace(text, secret_spans(text), substitute)


def pseudonym(number: int) -> str:
    """Return what replaces one of several secrets that have to stay distinct, such as `***2***`."""
    return f"{MASK}{number}{MASK}"


def masked_if_learned(text: str) -> str:
    """Return a text without the secrets that have been learned. This is for text that is not ours."""
    return _replace(text, _find_despite_colors(text, _find_learned))


def masked_except(text: str, kept: Iterable[str]) -> str:
    """Mask a text apart from some strings, such as a path that a suggested command needs."""
    if not (alternatives := "|".join(map(re.escape, filter(None, kept)))):
        return masked(text)
    parts = re.split(f"({alternatives})", text)
    parts[::2] = map(masked, parts[::2])
    return "".join(parts)


def secret_spans(text: str) -> list[Span]:
    """Return the start and the end of what `masked` replaces, in order and without overlaps."""
    return _find_despite_colors(text, _find_learned, find_secrets, find_suspects)


def masked_argument(argument: str) -> str:
    """Return an argument such as `--stripe-key=abc` without its secret, however short that is."""
    name, _, value = argument.partition("=")
    return f"{name}={MASK}" if _is_secret(name, value) else masked(argument)


def masked_data[T](data: T, mask: Callable[[str], str] = masked) -> T:
    """Return a copy of nested lists, tuples and dicts in which every string is masked."""
    return cast("T", _map_strings(data, cache(mask)))


def learn(secret: str) -> None:
    """Mask this value from now on wherever it appears, unless it is short or could be an ordinary word."""
    secret = secret.strip()
    if len(secret) < GRAM_CHARS or secret in _spellings or _ORDINARY.fullmatch(secret):
        return
    for spelling in _spellings_of(secret) - _spellings:
        _spellings.add(spelling)
        if len(spelling) < 2 * GRAM_CHARS:
            _short_spellings.append(spelling)
        offsets: dict[str, list[int]] = {}
        for offset in range(len(spelling) - GRAM_CHARS + 1):
            offsets.setdefault(spelling[offset : offset + GRAM_CHARS], []).append(offset)
        for gram, found in offsets.items():
            _places.setdefault(gram, []).extend((spelling, offset) for offset in found[:_PLACES_PER_GRAM])


def learn_from(text: str) -> None:
    """Learn the secrets that a text shows by their form, such as the password of a URL."""
    text = _COLOR.sub("", text) if _has_colors(text) else text
    for start, end in find_secrets(text):
        secret = text[start:end]
        may_be_prose = text[start - 1] == " " and _PHRASE.fullmatch(secret)  # as in "token: not-found"
        if len(_spellings) < SPELLINGS_MAX and "..." not in secret and not may_be_prose:
            learn(secret)
            learn(unquote(secret))


def learn_from_value(name: str, value: object) -> None:
    """Learn the secrets in a variable, or in the built-in collections that it holds, by their forms."""
    pending = [(name, value)]
    for part_name, part in pending:
        room = max(0, VALUE_PARTS_MAX - len(pending))
        if type(part) is bytes and len(part) <= VALUE_CHARS_MAX:
            pending.append((part_name, part.decode(errors="replace")))
        elif type(part) is str and len(part) <= VALUE_CHARS_MAX:
            if is_secret_field(part_name, part):
                learn_from(f"{part_name}={part!r}")
            learn_from(part)
        elif issubclass(type(part), dict):  # `isinstance` would make a lazy object evaluate itself.
            members = list(islice(dict.items(cast("dict[object, object]", part)), room))
            pending += [(key if type(key) is str else "", member) for key, member in members]
        elif type(part) in (list, tuple):
            pending += [("", element) for element in cast("list[object]", part)[:room]]


def learn_settings(settings: Mapping[str, object]) -> None:
    """Learn the secrets among variables, options or settings: by their names, and by the forms in them."""
    for name, value in settings.items():
        for element in value if isinstance(value, list | tuple) else [value]:
            if isinstance(element, str | int):
                _learn_setting(str(name), str(element))


def learn_tokens(values: Iterable[object]) -> None:
    """Learn each value that looks like a random token. This is for what the user has passed explicitly."""
    for value in values:
        if isinstance(value, str) and _TOKEN.fullmatch(value) and looks_like_token(value):
            learn(value)


def learn_environment() -> None:
    """Learn the secrets among this process's environment variables, which nodes inherit."""
    learn_settings(os.environ)


def _has_colors(text: str) -> bool:
    return any(hint in text for hint in _COLOR_HINT)


def _find_despite_colors(text: str, *finders: Callable[[str], Iterable[Span]]) -> list[Span]:
    """Search a text as a terminal shows it, and return the merged spans in the text itself."""
    if not _has_colors(text):
        return _merged(span for find in finders for span in find(text))
    parts = _COLOR.split(text)
    visible = "".join(parts[::2])
    starts = [0, *accumulate(map(len, parts[::2]))]
    shifts = [0, *accumulate(map(len, parts[1::2]))]

    def offset_of(position: int) -> int:
        return position + shifts[bisect_right(starts, position) - 1]

    spans = _merged(span for find in finders for span in find(visible))
    return [(offset_of(start), offset_of(end - 1) + 1) for start, end in spans]


def _find_learned(text: str) -> Iterator[Span]:
    """Yield the start and the end of each learned secret in a text, and of each telling part of one."""
    if not _spellings or len(text) < GRAM_CHARS:
        return
    for spelling in _short_spellings:
        if spelling in text:
            yield from (match.span() for match in re.finditer(re.escape(spelling), text))
    # Each longer spelling covers one of these samples, so the time does not depend on how many there are.
    covered = 0
    for position in range(0, len(text), GRAM_CHARS):
        if text[position : position + GRAM_CHARS] in _places and position + GRAM_CHARS > covered:
            for spelling, start, end in _matches_at(text, position):
                if end - start >= min(len(spelling), FRAGMENT_CHARS):
                    covered = max(covered, end)
                    yield start, end
    yield from _find_remainders(text)


def _find_remainders(text: str) -> Iterator[Span]:
    """Yield the beginning of a secret before an omission, and the end of one after it."""
    omissions = [match.span() for mark in _OMISSIONS for match in mark.finditer(text)]
    omissions += [(edge, edge) for line in _DIFF_LINE.finditer(text) for edge in line.span(1)]
    for start, end in [*omissions, (len(text), len(text))]:
        for spelling, offset in _places.get(text[max(0, start - GRAM_CHARS) : start], ()):
            if text.endswith(spelling[: offset + GRAM_CHARS], 0, start):
                yield start - offset - GRAM_CHARS, start
        for spelling, offset in _places.get(text[end : end + GRAM_CHARS], ()):
            if text.startswith(spelling[offset:], end):
                yield end, end + len(spelling) - offset


@cache
def _learn_setting(name: str, value: str) -> None:
    if _is_secret(name, value):
        learn(value)
    learn_from(value)


def _is_secret(name: str, value: str) -> bool:
    """Return whether a setting is a secret as a whole, and not the file or the URL where one is."""
    if not is_secret_setting(name, value) or "://" in value:
        return False
    return not (os.sep in value and os.path.exists(value))  # noqa: PTH110 - must not raise


def _spellings_of(secret: str) -> set[str]:
    """Return how a secret appears in a URL, a repr, JSON, HTML, SQL, a template or a configuration file."""
    data = secret.encode(errors="backslashreplace")
    escaped = {repr(secret)[1:-1], repr(f'"{secret}')[2:-1], repr(data)[2:-1]}
    escaped |= {json.dumps(secret)[1:-1], json.dumps(secret, ensure_ascii=False)[1:-1]}
    in_html = html.escape(secret)
    return {
        secret,
        *escaped,
        *(repr(f'"{spelling}')[2:-1] for spelling in escaped),
        *(json.dumps(spelling)[1:-1] for spelling in escaped),
        quote(data),
        quote(data, safe=""),
        quote_plus(data),
        in_html,
        in_html.replace("&#x27;", "&#39;").replace("&quot;", "&#34;"),
        secret.replace("'", "''"),
        secret.replace("'", "'\"'\"'"),
        secret.replace("{", "{{").replace("}", "}}"),
        "".join(f"\\x{byte:02x}" for byte in data),
    }


def _matches_at(text: str, position: int) -> Iterator[tuple[str, int, int]]:
    """Yield each spelling that shares the gram at a position, and where the text around it matches."""
    for spelling, offset in _places.get(text[position : position + GRAM_CHARS], ()):
        shift = position - offset
        start, end = position, position + GRAM_CHARS
        while start > max(0, shift) and text[start - 1] == spelling[start - 1 - shift]:
            start -= 1
        while end < min(len(text), shift + len(spelling)) and text[end] == spelling[end - shift]:
            end += 1
        yield spelling, start, end


def _merged(spans: Iterable[Span]) -> list[Span]:
    merged: list[Span] = []
    for start, end in sorted(spans):
        if merged and start <= merged[-1][1]:
            merged[-1] = merged[-1][0], max(merged[-1][1], end)
        elif start < end:
            merged.append((start, end))
    return merged


def _replace(text: str, spans: Iterable[Span], substitute: Callable[[str], str] | None = None) -> str:
    parts: list[str] = []
    position = 0
    for start, end in spans:
        parts += [text[position:start], substitute(text[start:end]) if substitute else MASK]
        position = end
    return "".join([*parts, text[position:]])


def _map_strings(data: Any, change: Callable[[str], str]) -> Any:
    if isinstance(data, str):
        return change(data)
    if type(data) in (list, tuple):
        return type(data)([_map_strings(element, change) for element in data])
    if isinstance(data, tuple) and hasattr(data, "_make"):  # a named tuple
        return data._make(_map_strings(element, change) for element in data)
    if isinstance(data, dict):
        return {key: _map_strings(value, change) for key, value in data.items()}
    return data
