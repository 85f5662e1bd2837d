"""Shortens and escapes text from the system under test or from the user, so that a terminal can show it.

Whenever text is left out, the excerpt says how much.
"""

import re
from collections.abc import Iterable, Sequence
from itertools import takewhile
from textwrap import wrap

LINES_MAX = 40
LINE_CHARS_MAX = 600
TEXT_CHARS_MAX = 6000
UNWRAPPED_CHARS_MAX = 200
"""A line up to this long stays whole, so that a pattern or a search still finds its phrases."""
WRAP_COLUMNS = 110

_OMISSION = re.compile(r" \[\.\.\. (\d{1,12}) more characters \.\.\.\] ")


def excerpt_of_lines(lines: Iterable[str]) -> tuple[str, ...]:
    """Return the first lines, each shortened to `LINE_CHARS_MAX`, followed by a count of the others."""
    all_lines = list(lines)
    shown = tuple(excerpt(line, LINE_CHARS_MAX) for line in all_lines[:LINES_MAX])
    omitted = len(all_lines) - len(shown)
    return (*shown, f"... and {omitted} more lines") if omitted else shown


def excerpt(text: str, chars_max: int = TEXT_CHARS_MAX) -> str:
    """Escape control characters and, if the text is too long, replace its middle with a count."""
    if len(text) <= chars_max:
        return _printable_lines(text)
    half = chars_max // 2
    start, end = half, len(text) - half
    for earlier in _OMISSION.finditer(text):  # If the text is an excerpt already, the two gaps become one.
        if earlier.start() < end and start < earlier.end():
            start, end = min(start, earlier.start()), max(end, earlier.end())
    count = end - start + sum(int(gap[1]) - len(gap[0]) for gap in _OMISSION.finditer(text, start, end))
    omission = f" [... {count} more characters ...] "
    if end - start <= len(omission):  # The count would take more room than it saves.
        return _printable_lines(text)
    return _printable_lines(text[:start]) + omission + _printable_lines(text[end:])


def excerpts_at_difference(texts: Sequence[str], chars_max: int) -> list[str]:
    """Shorten texts to the part at which they begin to differ. Dots mark what is left out."""
    start = 0
    if len(texts) > 1 and max(map(len, texts)) > chars_max:
        common = takewhile(lambda chars: len(set(chars)) == 1, zip(*texts, strict=False))
        start = max(0, len(list(common)) - chars_max // 2)
    end = start + chars_max
    return [("..." if start else "") + text[start:end] + ("..." if text[end:] else "") for text in texts]


def wrap_long_lines(text: str) -> str:
    """Break each overlong line at its spaces, and indent its continuation. Paths stay whole."""
    lines = []
    for line in text.split("\n"):
        if len(line) <= UNWRAPPED_CHARS_MAX:
            lines.append(line)
            continue
        indent = " " * min(len(line) - len(line.lstrip()) + 2, WRAP_COLUMNS // 2)
        parts = wrap(
            line, WRAP_COLUMNS, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False
        )
        for part in parts:
            lines += wrap(part, UNWRAPPED_CHARS_MAX, subsequent_indent=indent, break_on_hyphens=False)
    return "\n".join(lines)


def pluralize(number: int, noun: str) -> str:
    """Format a number with a singular or plural noun, such as "1 key" or "12,000 keys"."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def join_words(words: Sequence[str], conjunction: str = "and") -> str:
    """Join words as in "s1, s2 and s3"."""
    if len(words) < 2:
        return "".join(words)
    return f"{', '.join(words[:-1])} {conjunction} {words[-1]}"


def printable(text: str) -> str:
    """Escape control characters, which a terminal would otherwise obey. A bell becomes `\\x07`."""
    return "".join(char if char.isprintable() else char.encode("unicode_escape").decode() for char in text)


def _printable_lines(text: str) -> str:
    return "\n".join(map(printable, text.split("\n")))
