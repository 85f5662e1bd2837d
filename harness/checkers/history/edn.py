"""Parses EDN, the notation in which Jepsen and Porcupine write histories.

This parser is hand-written because the available library takes most of a millisecond per line, and a history
can have millions. Values become their JSON equivalents: a keyword becomes its name (`:read` is "read"), and
tags are ignored.
"""

import json
import math
import re
from collections.abc import Iterable, Iterator

from cutheal.harness.checkers.history import BadHistory, Json
from cutheal.harness.checkers.history.limits import EXCERPT_LENGTH, MAX_DEPTH, parse_fraction, parse_integer
from cutheal.harness.checkers.operation import BadOperation

_TOKEN = re.compile(
    r"""
        "(?:[^"\\]|\\.)*"           # a string
      | \\(?:\w+|\S)                # a character
      | \#\{ | [\[\](){}]           # a bracket
      | ;.*                         # a comment
      | [^\s,\[\](){}";]+           # a symbol, keyword, tag or number
      | "                           # an unterminated string
    """,
    re.VERBOSE,
)
_CLOSER_OF = {"[": "]", "(": ")", "{": "}", "#{": "}"}
_CLOSERS = frozenset(_CLOSER_OF.values())
_LITERALS: dict[str, bool | float | None] = {
    "nil": None,
    "true": True,
    "false": False,
    "##NaN": math.nan,
    "##Inf": math.inf,
    "##-Inf": -math.inf,
}
_NUMBER = re.compile(r"[+-]?\d+(\.\d*)?([eE][+-]?\d+)?[NM]?$")

_Stack = list[tuple[str, list[Json]]]
"""The open collections, each with its opening bracket and its elements so far."""


def edn_value(text: str) -> Json:
    """Return the first value in a text, so `[3 nil]` is [3, None]. Raise BadOperation if it is invalid."""
    stack: _Stack = []
    for value in _parse_line(f"[{text}", stack):
        return value
    raise BadOperation(f"expected a value, got {text[:EXCERPT_LENGTH]!r}")


def edn_values(lines: Iterable[str]) -> Iterator[tuple[int, Json]]:
    """Yield each value with the number of its last line. A top-level list is yielded element by element.

    Raises:
        BadHistory: The text is not valid EDN, or exceeds a limit.
    """
    stack: _Stack = []
    line_number = 0
    for line_number, line in enumerate(lines, start=1):
        try:
            for value in _parse_line(line, stack):
                yield line_number, value
        except BadOperation as error:
            raise BadHistory(f"line {line_number}: {error}") from None
    if stack:
        raise BadHistory(
            f"line {line_number}: expected {_CLOSER_OF[stack[-1][0]]!r} before the end of the file"
        )


def _parse_line(line: str, stack: _Stack) -> Iterator[Json]:
    """Yield the top-level values that end in this line, and update the stack of open collections."""
    for token in _TOKEN.findall(line):
        if token in _CLOSER_OF:
            if len(stack) == MAX_DEPTH:
                raise BadOperation(f"a value is nested deeper than the limit of {MAX_DEPTH} levels")
            stack.append((token, []))
            continue
        if token in _CLOSERS:
            value = _close_collection(stack, token)
            if not stack and token != "}":
                continue  # The elements of a top-level list have been yielded already.
        elif token[0] in "#;" and not token.startswith(("#_", "##")):
            continue  # Tags and comments are ignored.
        else:
            value = _parse_scalar(token)
        if stack and (len(stack) > 1 or stack[0][0] == "{"):
            stack[-1][1].append(value)
        else:
            yield value


def _close_collection(stack: _Stack, closer: str) -> Json:
    if not stack:
        raise BadOperation(f"unmatched {closer!r}")
    opener, elements = stack.pop()
    if _CLOSER_OF[opener] != closer:
        raise BadOperation(f"expected {_CLOSER_OF[opener]!r}, got {closer!r}")
    if opener != "{":
        return elements
    if len(elements) % 2:
        raise BadOperation(f"expected a value for each key of a map, got {len(elements)} elements")
    pairs = zip(elements[::2], elements[1::2], strict=True)
    return {key if isinstance(key, str) else json.dumps(key, default=str): value for key, value in pairs}


def _parse_scalar(token: str) -> Json:
    if token in _LITERALS:
        return _LITERALS[token]
    first = token[0]
    if first in ":\\":  # A keyword or a character.
        return token[1:]
    if first == '"':
        try:
            return json.loads(token, strict=False)
        except ValueError:
            raise BadOperation(f"invalid or unterminated string: {token[:EXCERPT_LENGTH]!r}") from None
    if first == "#":
        raise BadOperation(f"{token[:EXCERPT_LENGTH]!r} is not supported")
    if not _NUMBER.match(token):
        return token  # A symbol.
    number = token.rstrip("NM")  # The suffixes for arbitrary size and precision.
    return parse_integer(number) if number.lstrip("+-").isdecimal() else parse_fraction(number)
