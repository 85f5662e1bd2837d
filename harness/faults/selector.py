"""`matching=`, `after=` and `times=`, which select the requests that a fault applies to.

They mean the same on a link to a server and between nodes.
"""

import re
from dataclasses import dataclass
from typing import Literal

from cutheal.harness.faults.cut import Cut, CutKind
from cutheal.output.excerpt import pluralize

__tracebackhide__ = True  # a wrong argument is shown at the test's own line

Matching = str | bytes | re.Pattern[str] | re.Pattern[bytes]
Times = int | Literal["all"]
Direction = Literal["requests", "replies", "both"]

WINDOW_BYTES = 4096
"""A match is found even if the request arrives in pieces, as long as the match is no longer than this."""

DELAYING_KINDS = (CutKind.HOLD, CutKind.SLOW)
"""The kinds that can apply to a selected request or to its reply, which `direction=` tells apart."""

_SELECTIVE_KINDS = (CutKind.LOSE_REQUESTS, CutKind.LOSE_REPLIES, CutKind.RESET, *DELAYING_KINDS)


@dataclass(frozen=True, slots=True)
class Selector:
    """Chooses the requests that a rule applies to.

    Args:
        pattern: only requests that contain it are counted; None counts every request.
        after: how many counted requests pass unharmed first.
        times: how many are faulted after that; None faults all of them.
        literal: the string from which `pattern` was made, if it was made from one.
    """

    pattern: re.Pattern[bytes] | None = None
    after: int = 0
    times: int | None = 1
    literal: str | None = None


def make_selector(matching: Matching | None, times: Times | None, after: int | None) -> Selector | None:
    """Return which requests a fault applies to, or None if it applies to the whole link."""
    if matching is None and times is None and after is None:
        return None
    if times not in (None, "all") and (type(times) is not int or times < 1):
        raise ValueError(f"times: expected a positive integer or 'all', got {times!r}")
    if after is not None and (type(after) is not int or after < 0):
        raise ValueError(f"after: expected a number of requests, 0 or more, got {after!r}")
    pattern = None if matching is None else _compile(matching)
    literal = matching if isinstance(matching, str) else None
    return Selector(pattern, after or 0, None if times == "all" else times or 1, literal)


def check_selective_kind(cut: Cut) -> None:
    """Raise ValueError unless a cut between nodes can apply to single requests."""
    if cut.kind not in _SELECTIVE_KINDS:
        raise ValueError(
            f"{cut} cannot select requests between nodes; use {', '.join(_SELECTIVE_KINDS[:-1])} or "
            f"{_SELECTIVE_KINDS[-1]} with matching=, times= and after=, or start the cut at a message with "
            "cluster.on_message(...)"
        )


def describe_selector(selector: Selector, matching: Matching | None) -> str:
    """Return a phrase such as "2 requests matching 'INCR', after the first 3"."""
    if selector.times is None:
        phrase = "every request"
    elif selector.times == 1 and not selector.after:
        phrase = "the first request"
    else:
        phrase = pluralize(selector.times, "request")
    if matching is not None:
        phrase += f" matching {getattr(matching, 'pattern', matching)!r}"
    return f"{phrase}, after the first {selector.after:,}" if selector.after else phrase


def describe_selected_cut(cut: Cut, selector: Selector, matching: Matching | None) -> str:
    """Return what follows the kind in the description of a cut of single requests between nodes."""
    direction = " on requests" if cut.kind in DELAYING_KINDS else ""
    return f"{direction} for {describe_selector(selector, matching)}"


def _compile(matching: object) -> re.Pattern[bytes]:
    if isinstance(matching, re.Pattern):
        if isinstance(matching.pattern, bytes):
            return re.compile(matching.pattern, matching.flags)
        return re.compile(matching.pattern.encode(), matching.flags & ~re.UNICODE)
    literal = matching.encode() if isinstance(matching, str) else matching
    if not isinstance(literal, bytes) or not 0 < len(literal) <= WINDOW_BYTES:
        raise ValueError(
            f"matching: expected a compiled pattern, or a string or bytes of length 1 to {WINDOW_BYTES:,}"
        )
    return re.compile(re.escape(literal))
