"""Copies and empties the data directories of nodes."""

import subprocess
from pathlib import Path


def copy_directory(source: Path, target: Path) -> None:
    """Copy a directory's contents with their owners, which `shutil.copytree` would lose. Raises OSError."""
    try:
        subprocess.run(["cp", "-a", f"{source}/.", target], check=True, capture_output=True, text=True)
    except subprocess.CalledProcessError as error:
        raise OSError(error.stderr.strip()) from None


def empty_directory(directory: Path) -> None:
    """Delete a directory's contents, without following symbolic links."""
    for path in sorted(directory.rglob("*"), reverse=True):
        if path.is_dir() and not path.is_symlink():
            path.rmdir()
        else:
            path.unlink()
