"""What the commands that build something share: `cutheal toxiproxy install` and `deterministic install`."""

import signal
from collections.abc import Callable
from pathlib import Path

from cutheal.files.user_cache import user_cache
from cutheal.outcomes.errors import CuthealError

ABORT_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)
"""The signals that abort an installation. It cleans up before it exits."""

OnProgress = Callable[[str], None]


class BuildFailed(CuthealError):
    """A build failed. The message names the step and the reason."""


def cache_directory(name: str) -> Path:
    """Return the directory in which `cutheal NAME install` keeps what it builds."""
    return user_cache() / name
