"""The field names of an event, and the detection of misspelled ones."""

from collections.abc import Sequence
from difflib import get_close_matches

from cutheal.harness.checkers.operation import BadOperation

EVENT_FIELDS = (
    "index",
    "process",
    "type",
    "f",
    "key",
    "value",
    "time_ns",
    "time",
    "node",
    "served_by",
    "unreplicated",
    "error",
)
"""`time` is Jepsen's. It counts from the start of the run, and may go back slightly from line to line."""

_MIN_SIMILARITY = 0.66
"""How similar, from 0 to 1, an unknown name must be to count as a misspelling. "val" matches "value"."""


def reject_misspelling(missing: str, unknown_names: Sequence[str]) -> None:
    """Raise BadOperation if one of the unknown fields looks like a misspelling of the missing one."""
    if unknown_names and (matches := get_close_matches(missing, unknown_names, n=1, cutoff=_MIN_SIMILARITY)):
        raise BadOperation(f"expected the field {missing!r}, got {matches[0]!r}")
