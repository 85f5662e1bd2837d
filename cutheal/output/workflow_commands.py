"""Writes workflow commands for GitHub Actions, and keeps text of the system under test from becoming one.

The runner takes a line of output for a command if it begins with `::`, after any whitespace, or if it has
`##[` anywhere. A node's log could otherwise add annotations, mask output, or turn off the real commands.
"""

import os
import re
from pathlib import Path

MAX_SUMMARY_BYTES = 500_000
"""GitHub rejects a whole job summary if it is larger than a megabyte."""

_COMMAND_START = re.compile(r"((?:^|(?<=[\r\n]))[^\S\r\n]*+)::")


def is_on_github() -> bool:
    """Return whether this process runs in a step of GitHub Actions."""
    return os.environ.get("GITHUB_ACTIONS") == "true"


def escape_on_github(text: str) -> str:
    r"""Insert a backslash into each workflow command, as in `\::error::`. Off GitHub, change nothing."""
    if not is_on_github():
        return text
    return _COMMAND_START.sub(r"\1\\::", text).replace("##[", "##\\[")


def escape_json(line: str) -> str:
    """Return a line of JSON with the same value and without workflow commands."""
    return line.replace("##[", "##\\u005b")


def annotation(level: str, title: str, message: str, rootdir: Path, location: tuple[str, int] | None) -> str:
    """Return the command that shows a message beside a line of code.

    Args:
        level: `error`, `warning` or `notice`.
        title: The heading of the annotation.
        message: Its text, which may have several lines.
        rootdir: pytest's root directory.
        location: A path relative to `rootdir` and a line number, or `None` to annotate the whole job.
    """
    properties = f"title={_percent_encode(title, also=':,')}"
    if location is not None:
        file, line = location
        path = _percent_encode(_path_in_repository(file, rootdir), also=":,")
        properties = f"file={path},line={line},{properties}"
    return f"::{level} {properties}::{_percent_encode(message)}"


def _path_in_repository(file: str, rootdir: Path) -> str:
    """Return a file's path relative to the repository, whose root may be above pytest's rootdir."""
    path = Path(os.path.normpath(rootdir / file))
    candidates = [directory for directory in path.parents if (directory / ".git").exists()]
    candidates.append(Path(os.environ.get("GITHUB_WORKSPACE", rootdir)))  # A checkout may lack `.git`.
    repository = next((directory for directory in candidates if path.is_relative_to(directory)), rootdir)
    return os.path.relpath(path, repository)


def _percent_encode(text: str, also: str = "") -> str:
    """Encode the characters that would end a workflow command, and those in `also`."""
    for character in f"%\r\n{also}":
        text = text.replace(character, f"%{ord(character):02X}")
    return text
