"""Recognizes that the temporary directory is full, which makes nodes and helpers fail in unrelated ways."""

import errno
import os
import re
from pathlib import Path
from traceback import format_exception

FULL_BYTES = 256 * 1024
"""With less free space, the next file may not fit, even if a failed write has just released some."""

SCARCE_BYTES = 64 * 1024 * 1024
"""With less free space, an error that reports a full disk is taken to be about this one."""

_NO_SPACE_ERRNOS = (errno.ENOSPC, errno.EDQUOT)
_NO_SPACE = re.compile(r"no space left on device|quota exceeded|disk is full", re.IGNORECASE)

_OWN_WRITE = "cutheal's temporary files do not fit"


def own_lack_of_space(error: OSError) -> str | None:
    """Describe the error of a helper process if the temporary directory has had no room for its files.

    The space is often free again by the time at which a test fails, so `full_directory` looks for this text.
    """
    return f"{_OWN_WRITE}: {error}" if error.errno in _NO_SPACE_ERRNOS else None


def full_directory(run_directory: Path, error: BaseException) -> str | None:
    """Return a line that says so if the directory around that of a run was full when an error occurred."""
    directory = run_directory.parent
    try:
        status = os.statvfs(directory)
    except OSError:
        return None
    # Root may use the reserved blocks. A file system without a limit reports a size of 0.
    free_bytes = status.f_frsize * (status.f_bavail if os.geteuid() else status.f_bfree)
    is_scarce = status.f_blocks > 0 and free_bytes < SCARCE_BYTES
    is_full = (is_scarce and free_bytes < FULL_BYTES) or (status.f_files > 0 and status.f_ffree == 0)
    text = "".join(format_exception(error, limit=0))  # the messages and notes of the chain, without frames
    has_no_space = _NO_SPACE.search(text) and (is_scarce or _names_file_in(run_directory, error))
    if is_full or has_no_space or _OWN_WRITE in text:
        return f"the temporary directory {directory} is full; free some space, or set TMPDIR to another one"
    return None


def _names_file_in(directory: Path, error: BaseException) -> bool:
    return isinstance(error, OSError) and str(directory) in f"{error.filename} {error.filename2}"
