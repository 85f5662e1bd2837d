"""Replaces secrets with `***` in what people pass on: the terminal, JUnit XML, job summaries and reports.

A secret is found by its form (`secret_forms.py`), or because this process has learned its value. Only output
is masked, so exceptions and the raw files of a bundle keep their text.
"""

import html
import json
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache
from typing import Any, TypeVar, cast
from urllib.parse import quote, quote_plus, unquote

from cutheal.secret_forms import Span, find_secrets, find_suspects, is_secret_setting, looks_like_token

MASK = "***"

GRAM_CHARS = 6
"""The shortest secret that is masked wherever it appears, and the shortest remainder of a shortened one."""

FRAGMENT_CHARS = 16
"""A part of a secret that is this long is masked even if nothing shows that it was cut off."""

SPELLINGS_MAX = 5000
"""Beyond this, `learn_from` learns nothing more, because each request of a test may have a new token."""

_PLACES_PER_GRAM = 4
"""This bounds the work for a secret that repeats itself."""

_ORDINARY = re.compile(r"[A-Z]?[a-z]{1,10}|[A-Z]{1,10}|[\d.]{1,9}")
"""A password such as "postgres" is also a word or a number, so it is masked only where a form shows it."""

_OMISSION = re.compile(r"\.{3,}|\u2026| \[\.\.\. \d{1,12} more characters \.\.\.\] |\Z")
_PHRASE = re.compile(r"[a-z_.-]+")
_TOKEN = re.compile(r"\w[\w+=-]*")

_spellings: set[str] = set()
_short_spellings: list[str] = []
_places: dict[str, list[tuple[str, int]]] = {}
"""Maps each substring of `GRAM_CHARS` characters to the spellings that have it, and its offset in them."""

T = TypeVar("T")


def masked(text: str) -> str:
    """Return a text without the secrets that have been learned, or that have the form of one."""
    return _replace(text, [*find_learned(text), *find_secrets(text), *find_suspects(text)])


def masked_if_learned(text: str) -> str:
    """Return a text without the secrets that have been learned. This is for text that is not ours."""
    return _replace(text, find_learned(text))


def masked_argument(argument: str) -> str:
    """Return an argument such as `--stripe-key=abc` without its secret, however short that is."""
    name, _, value = argument.partition("=")
    return f"{name}={MASK}" if _is_secret(name, value) else masked(argument)


def masked_data(data: T, mask: Callable[[str], str] = masked) -> T:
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
    for start, end in find_secrets(text):
        secret = text[start:end]
        may_be_prose = text[start - 1] == " " and _PHRASE.fullmatch(secret)  # as in "token: not-found"
        if len(_spellings) < SPELLINGS_MAX and "..." not in secret and not may_be_prose:
            learn(secret)
            learn(unquote(secret))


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


def find_learned(text: str) -> Iterator[Span]:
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
    for omission in _OMISSION.finditer(text):
        start, end = omission.span()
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


def _replace(text: str, spans: Iterable[Span]) -> str:
    parts: list[str] = []
    position = 0
    for start, end in sorted(spans):
        if start > position or not parts:
            parts += [text[position:start], MASK]
        position = max(position, end)
    return "".join([*parts, text[position:]]) if parts else text


def _map_strings(data: Any, change: Callable[[str], str]) -> Any:
    if isinstance(data, str):
        return change(data)
    if type(data) in (list, tuple):
        return type(data)([_map_strings(element, change) for element in data])
    if isinstance(data, dict):
        return {key: _map_strings(value, change) for key, value in data.items()}
    return data
