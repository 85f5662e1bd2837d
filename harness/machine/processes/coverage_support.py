"""Lets coverage.py measure the code that nodes run.

Coverage starts itself in a new interpreter and saves its data at exit. While it is active, children are
therefore started as new interpreters instead of forks, and are stopped with SIGTERM before SIGKILL.
"""

import os
import signal
import sys
from types import FrameType

_VARIABLES = ("COVERAGE_PROCESS_CONFIG", "COVERAGE_PROCESS_START", "COV_CORE_SOURCE")
"""Set by coverage's `patch = subprocess`, by the user, and by pytest-cov before version 7, respectively."""


def coverage_is_active() -> bool:
    """Return whether coverage measures new interpreters."""
    return any(os.environ.get(name) for name in _VARIABLES)


def exit_cleanly_on_sigterm() -> None:
    """Turn SIGTERM into SystemExit, so that exit handlers run. The program may replace this handler."""
    signal.signal(signal.SIGTERM, _unwind)


def _unwind(number: int, _frame: FrameType | None) -> None:
    sys.exit(128 + number)
