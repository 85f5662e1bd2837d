"""Finds the directory in which cutheal keeps what it builds and downloads for a user."""

import os
from pathlib import Path


def user_cache() -> Path:
    """Return the directory `cutheal` in `$XDG_CACHE_HOME`, or else in `~/.cache`. It need not exist."""
    return Path(os.environ.get("XDG_CACHE_HOME") or _home() / ".cache", "cutheal")


def _home() -> Path:
    try:
        return Path.home()
    except RuntimeError:  # no $HOME and no passwd entry, as in some containers
        return Path("/")
