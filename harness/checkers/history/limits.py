"""The limits on the size of a history, on its nesting, and on the length of its numbers."""

import math
from decimal import Decimal, InvalidOperation

from cutheal.files.text_files import GIB_IN_MIB, MAX_DIGITS
from cutheal.harness.checkers.operation import MAX_VALUE_DEPTH, BadOperation

MAX_DEPTH = MAX_VALUE_DEPTH + 100
"""The limit on nesting in a whole event. It leaves room for the objects and lists around a value."""

MAX_SIZE_MIB = 1024 * GIB_IN_MIB
"""A day at 10,000 operations per second, with 300 bytes for each, records a quarter of this."""

EXCERPT_LENGTH = 60
"""How many characters of invalid input an error message shows."""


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
