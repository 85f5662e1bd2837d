"""Identifies a failure by its error type and the user's statement that raised it.

Error messages contain ports, durations and values that differ in every run, so they cannot be compared.
"""

import glob
import linecache
import re
import traceback
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Self

import cutheal
from cutheal.harness.search.syntax_trees import statement_at
from cutheal.output.masking import MASK, PSEUDONYM, masked

_INSTALLED_PACKAGE = re.compile(r"[/\\](site-packages|lib/python[^/\\]*)[/\\]")
_CUTHEAL_DIR = Path(cutheal.__file__).parent
_KEY_SEPARATOR = ": "

CRASH_ERRORS = frozenset({"NodeDied", "ProcessDied"})
"""A node's exit raises the first in a wait or a nemesis block, and the second in `restart()`."""

RETIRED_NAMES = {
    "BadOrder": "MalformedCommand",
    "CannotDo": "Unsupported",
    "FaultNotInForce": "FaultNotApplied",
    "NoHosts": "NamespacesUnavailable",
    "NoRoom": "NoFreeSlots",
    "NotReached": "ConditionNotMet",
    "Unsure": "Indeterminate",
}
"""The names that exceptions have in the signatures of stored bundles, and their current names."""


@dataclass(frozen=True, slots=True)
class FailureSignature:
    """An error type and a statement, such as `ConditionNotMet` and `cluster.wait_converged(within_s=20)`."""

    error_type: str
    statement: str

    @classmethod
    def of(cls, failure: BaseException) -> Self:
        """Return the signature of an exception, using the innermost frame of the user's own code."""
        error_type = type(failure).__name__
        for frame in reversed(traceback.extract_tb(failure.__traceback__)):
            if _is_user_code(frame.filename):
                source = "".join(linecache.getlines(frame.filename))
                return cls(error_type, statement_at(source, frame.lineno or 0))
        return cls(error_type, "outside the test")

    @classmethod
    def from_key(cls, key: str) -> Self:
        """Decode the `reason` field of a bundle or a report. An error type never contains the separator."""
        error_type, _, statement = key.partition(_KEY_SEPARATOR)
        return cls(error_type, statement)

    @property
    def key(self) -> str:
        """The form in which every release stores a signature: `ErrorType: statement`."""
        return f"{self.error_type}{_KEY_SEPARATOR}{self.statement}"

    def matches(self, other: FailureSignature) -> bool:
        """Return whether two signatures describe the same failure, whichever releases recorded them."""
        own, others = _with_current_names(self.key), _with_current_names(other.key)
        return own == others or _is_masked_form(own, others) or _is_masked_form(others, own)

    def has_same_error_type(self, other: FailureSignature) -> bool:
        """Return whether the same exception was raised, possibly by different statements."""
        error_types = {_with_current_names(self.error_type), _with_current_names(other.error_type)}
        return len(error_types) == 1 or error_types <= CRASH_ERRORS


def _is_masked_form(shown: str, key: str) -> bool:
    """Return whether a key from the published part of a bundle may stand for another one."""
    pattern = "*".join(map(glob.escape, PSEUDONYM.sub(MASK, shown).split(MASK)))
    return MASK in shown and fnmatchcase(key, pattern)


def _with_current_names(text: str) -> str:
    """Replace retired names in a signature, so that a stored bundle still matches its upgraded test."""
    text = re.sub(r"\w+", lambda word: RETIRED_NAMES.get(word[0], word[0]), text)
    return re.sub(r"\.judge\b", ".check", text)


def _is_user_code(filename: str) -> bool:
    return not Path(filename).is_relative_to(_CUTHEAL_DIR) and not _INSTALLED_PACKAGE.search(filename)


def summarize_error(failure: BaseException) -> str:
    """Return the error's type and first line, without secrets. After a colon, the next line is included."""
    error_type = type(failure).__name__
    lines = [line.strip() for line in masked(str(failure)).splitlines() if line.strip()]
    if not lines:
        return error_type
    line_count = 2 if lines[0].endswith(":") else 1
    return f"{error_type}: {' '.join(lines[:line_count])}"
