"""What it takes for root to run a command as another user: its credentials, and access to its files."""

import os
import pwd
import shutil
import stat
from collections.abc import Iterable
from pathlib import Path
from typing import Any


def popen_arguments(user: str) -> dict[str, Any]:
    """Return the arguments of `subprocess.Popen` that start a process with a user's IDs and groups."""
    account = pwd.getpwnam(user)
    return {"user": account.pw_uid, "group": account.pw_gid, "extra_groups": _groups(account)}


def login_variables(user: str) -> tuple[tuple[str, str], ...]:
    """Return the environment variables that describe a user. Those of root would lead to its closed home."""
    return ("HOME", pwd.getpwnam(user).pw_dir), ("USER", user), ("LOGNAME", user)


def hand_over(paths: Iterable[Path], user: str) -> None:
    """Make a user the owner of these files and directories, but not of their contents."""
    account = pwd.getpwnam(user)
    for path in paths:
        os.chown(path, account.pw_uid, account.pw_gid)


def make_private_directory(path: Path, user: str | None) -> None:
    """Replace a directory with an empty one that only a user can enter. None means this process's user."""
    shutil.rmtree(path, ignore_errors=True)
    path.mkdir(mode=0o700)
    if user:
        hand_over([path], user)


def closed_parent(path: Path, account: pwd.struct_passwd) -> Path | None:
    """Return a directory above a path whose mode does not let a user pass through it, if there is one."""
    groups = _groups(account)
    for directory in path.resolve().parents:
        status = directory.stat()
        permission = stat.S_IXGRP if status.st_gid in groups else stat.S_IXOTH
        if account.pw_uid not in (0, status.st_uid) and not status.st_mode & permission:
            return directory
    return None


def _groups(account: pwd.struct_passwd) -> list[int]:
    return os.getgrouplist(account.pw_name, account.pw_gid)
