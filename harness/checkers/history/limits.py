"""The limits on a history. Its size is not limited, but the nesting and the length of numbers are."""

import math
from decimal import Decimal, InvalidOperation

from cutheal.harness.checkers.history import BadHistory
from cutheal.harness.checkers.operation import MAX_VALUE_DEPTH, BadOperation
from cutheal.text_files import MAX_DIGITS, UnreadableFile, check_json_limits

MAX_DEPTH = MAX_VALUE_DEPTH + 100
"""The limit on nesting in a whole event. It leaves room for the objects and lists around a value."""

MAX_LINE_MIB = 2**20
"""In effect no limit, because a whole history may be a JSON array on a single line."""

EXCERPT_LENGTH = 60
"""How many characters of invalid input an error message shows."""


def check_json(text: str, line_number: int) -> None:
    """Raise BadHistory if JSON text is nested too deeply, or has too long a number."""
    try:
        check_json_limits(text, f"line {line_number}: the JSON", max_depth=MAX_DEPTH)
    except UnreadableFile as error:
        raise BadHistory(str(error)) from None


def parse_integer(digits: str) -> int:
    """Convert digits with an optional sign, or raise BadOperation if there are too many."""
    _check_length(digits)
    return int(digits)


def parse_fraction(text: str) -> float | Decimal:
    """Convert a number with a fraction or an exponent, or raise BadOperation if it is out of range.

    A number that is too large for a float becomes a Decimal, so that 1e400 and 1e500 stay distinct.
    """
    _check_length(text)
    number = float(text)
    try:
        return Decimal(text) if math.isinf(number) else number
    except InvalidOperation:
        raise BadOperation(f"the exponent of {text[:EXCERPT_LENGTH]} is too large") from None


def _check_length(number: str) -> None:
    if len(number.lstrip("+-")) > MAX_DIGITS:
        raise BadOperation(f"a number is longer than the limit of {MAX_DIGITS} digits")
