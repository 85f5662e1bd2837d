"""Decides whether an operation has reported success, by comparing what it said with what its controls said.

No word is taken for a sign of an error. Whatever is new may be one, in any language.
"""

import re
from collections.abc import Iterator, Sequence
from difflib import SequenceMatcher
from enum import Enum, auto
from itertools import groupby

from msgspec.structs import replace

from cutheal.harness.sweep.checks.executions import Execution
from cutheal.harness.sweep.workers.messages import Response

SHOWN_WORDS_MAX = 8

_WORD = re.compile(rb"""[^\s"'<>{}\[\](),;:&=]+""")
_TAG = re.compile(rb"<[^<>]*>")
_PLAIN_WORD = re.compile(r"([^\W\d_]{1,20}|\d{1,3})[.!?]?")
_ABSENT = (b"null", b"None")
"""These stand where the controls have a value, such as the ID of a row, and say nothing themselves."""


class Outcome(Enum):
    """What an operation has told its caller."""

    SUCCESS = auto()
    UNCLEAR = auto()
    """It has the status of its controls, but says something that they do not."""
    FAILURE = auto()


def outcome_of(execution: Execution, controls: Sequence[Execution]) -> Outcome:
    """Compare a response, or else the result of a call. Any other result may report an error."""
    usual = [control.response for control in controls if control.response]
    if execution.response and usual:
        return compare_responses(execution.response, usual)
    results = [control.call.features for control in controls if control.call]
    is_same = execution.call is not None and frozenset.intersection(*results) <= execution.call.features
    return Outcome.SUCCESS if is_same else Outcome.FAILURE


def compare_responses(response: Response, usual: Sequence[Response]) -> Outcome:
    """Compare a response with those of one or two controls."""
    locations = {other.location for other in usual}
    if response.status != usual[0].status or (response.location not in locations and len(locations) == 1):
        return Outcome.FAILURE
    return Outcome.UNCLEAR if _new_words(response, usual) else Outcome.SUCCESS


def describe_change(execution: Execution, controls: Sequence[Execution]) -> str:
    """Say how a response differs from the controls', as in `status 200 instead of status 302 to /home`."""
    response, usual = execution.response, [control.response for control in controls if control.response]
    if response and usual and compare_responses(response, usual) is Outcome.UNCLEAR:
        return describe_difference(response, usual)
    return f"{_describe_status(response)} instead of {_describe_status(controls[-1].response)}"


def _describe_status(response: Response | None) -> str:
    if response is None:
        return "a plain value"
    return f"status {response.status}" + (f" to {response.location}" if response.location else "")


def describe_difference(response: Response, usual: Sequence[Response]) -> str:
    """Quote what is new in a response. Anything but plain words and small numbers may be a secret."""
    plain, *usual_plain = (replace(item, text=_TAG.sub(b" ", item.text)) for item in (response, *usual))
    words = [
        word.decode(errors="replace")
        for word in _new_words(plain, usual_plain) or _new_words(response, usual)
    ]
    shown = [word if _PLAIN_WORD.fullmatch(word) else "..." for word in words[:SHOWN_WORDS_MAX]]
    shown += ["..."] * (len(words) > SHOWN_WORDS_MAX)
    return '"' + " ".join(word for word, _ in groupby(shown)) + '"'


def _new_words(response: Response, usual: Sequence[Response]) -> list[bytes]:
    """Return what a response adds to the first control's, except where the two controls differ."""
    if any(response.text == other.text for other in usual):
        return []
    first, last, words = (_WORD.findall(other.text) for other in (usual[0], usual[-1], response))
    room = [0] * len(first)  # This is how many other words may stand for each.
    for start, end, others in _differences(first, last):
        room[start:end] = [max(1, len(others) - (end - start) + 1)] * (end - start)
    new = []
    for start, end, others in _differences(first, words):
        said = [word for word in others if word not in _ABSENT]
        if not (all(room[start:end]) and len(said) <= sum(room[start:end])):
            new += said
    return new


def _differences(old: list[bytes], new: list[bytes]) -> Iterator[tuple[int, int, list[bytes]]]:
    """Yield each range of `old` that is replaced, and its replacement."""
    for tag, start, end, new_start, new_end in SequenceMatcher(None, old, new).get_opcodes():
        if tag != "equal":
            yield start, end, new[new_start:new_end]
