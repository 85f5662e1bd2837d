"""Parses the durations that options take, such as `90s`, `5m` or `8h`."""

import re

_SECONDS_PER_UNIT = {"": 1, "s": 1, "m": 60, "h": 3600}


def duration_in_seconds(text: str) -> float:
    """Return a positive duration in seconds, which is also the default unit. Raises ValueError."""
    match = re.fullmatch(r"(\d{1,9}(?:\.\d{1,9})?)\s*([smh]?)", text.strip().lower(), re.ASCII)
    if match is None or not float(match[1]):
        raise ValueError(f"expected a positive duration such as 90s, 5m or 8h, got {text!r}")
    return float(match[1]) * _SECONDS_PER_UNIT[match[2]]
