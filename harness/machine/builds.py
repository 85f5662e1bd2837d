"""What the commands that build something share: `cutheal toxiproxy install` and `deterministic install`."""

import os
import signal
from collections.abc import Callable
from pathlib import Path

from cutheal.errors import CuthealError

ABORT_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)
"""The signals that abort an installation. It cleans up before it exits."""

OnProgress = Callable[[str], None]


class BuildFailed(CuthealError):
    """A build failed. The message names the step and the reason."""


def cache_directory(name: str) -> Path:
    """Return the directory in which `cutheal NAME install` keeps what it builds."""
    base = os.environ.get("XDG_CACHE_HOME") or _home() / ".cache"
    return Path(base) / "cutheal" / name


def _home() -> Path:
    try:
        return Path.home()
    except RuntimeError:  # no $HOME and no passwd entry, as in some containers
        return Path("/")
