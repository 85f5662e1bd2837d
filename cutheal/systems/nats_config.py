"""Writes the configuration file of NATS, in which quotes decide the type of a value."""

import json
import re
from collections.abc import Mapping
from typing import Any

from cutheal.systems.settings import nested

BY_SUBJECT = ("mappings", "maps")
"""The sections whose names are subjects, which have dots of their own."""

WRITTEN_OUT = re.compile(r"""".*"|'.*'|\[.*\]""", re.DOTALL)
NUMBER_OR_BOOLEAN = re.compile(r"-?\d+(\.\d+)?([kmgtpe](i?b?))?|true|false|yes|no|on|off", re.IGNORECASE)

TAKES_TEXT = re.compile(r"(name|user|pass|password|token|domain|tags?|key|account|compression|mode)$")
TAKES_DURATION = re.compile(
    r"(sync|interval|timeout|deadline|duration|period|window|wait|delay|thresholds?)$"
)
"""Without quotes, the server would read the two minutes of `2m` as two million seconds."""


def as_nats_config(settings: Mapping[str, Any]) -> str:
    """Return the file for settings with dotted names."""
    return _format("", nested(settings, BY_SUBJECT))


def _format(name: str, value: object) -> str:
    if isinstance(value, Mapping):
        lines = [
            f"{json.dumps(str(key))}: {_format(str(key).lower(), inner)}\n" for key, inner in value.items()
        ]
        return f"{{\n{''.join(lines)}}}"
    if isinstance(value, list | tuple):
        return f"[{', '.join(_format(name, element) for element in value)}]"
    if isinstance(value, str) and not _needs_quotes(name, value):
        return value
    return json.dumps(value, ensure_ascii=False, default=str)


def _needs_quotes(name: str, value: str) -> bool:
    if WRITTEN_OUT.fullmatch(value):
        return False
    if TAKES_TEXT.search(name) or (TAKES_DURATION.search(name) and value.endswith("m")):
        return True
    return not NUMBER_OR_BOOLEAN.fullmatch(value)
