"""The parameters of faults other than cuts, and their checks."""

import re
from typing import Literal

from msgspec import Struct


def require_integer(name: str, value: object, least: int | None = None) -> None:
    """Raise ValueError unless the value is an integer, and at least `least` if that is given."""
    if type(value) is not int or (least is not None and value < least):
        minimum = "" if least is None else f" of at least {least}"
        raise ValueError(f"{name}: expected an integer{minimum}, got {value!r}")


DiskFaultKind = Literal["full", "slow", "fsync"]
SLOW_MAX_MS = 86_400_000
"""The longest delay that a slow disk can add to a sync: one day."""


_UNIT_SECONDS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86_400}
_SKEW_SYNTAX = re.compile(r"(?:([+-]\d+(?:\.\d+)?)(ms|s|m|h|d))? ?(?:x(\d+(?:\.\d+)?))?")


class ClockSkew(Struct, frozen=True):
    """A clock skew: an offset ("+30s"), a rate ("x1.01"), or both ("-1h x0.5")."""

    ahead_s: float = 0.0
    speed: float = 1.0

    @classmethod
    def parse(cls, text: str) -> ClockSkew:
        """Parse a skew such as "+30s". Raise ValueError if it is malformed or would change nothing."""
        match = _SKEW_SYNTAX.fullmatch(str(text))
        offset, unit, rate = match.groups() if match else (None, None, None)
        ahead_s = float(offset) * _UNIT_SECONDS[unit] if offset and unit else 0.0
        skew = cls(ahead_s, float(rate or 1))
        if skew == cls():
            raise ValueError(f"expected a clock skew such as '+30s', '-1h' or 'x1.01', got {text!r}")
        return skew
