"""The files that a `Command` creates in the data directory of each node."""

from collections.abc import Iterable
from dataclasses import KW_ONLY, dataclass
from pathlib import Path

from cutheal.harness.programs.protocol import ProgramError

SCRIPT_MODE = 0o755
MODE_MAX = 0o777


@dataclass(frozen=True, slots=True)
class File:
    """A value of `files=` that needs more than a string can say.

    Example:
        Command(["rabbitmq-server"], files={".erlang.cookie": File("secret", mode=0o400)})

    Args:
        text: The contents, which may have placeholders.
        mode: The permissions. By default, the umask applies, and a file that begins with `#!` is executable.
        overwrite: Whether each start writes the file again. Pass False if the server keeps its state in it,
            as Redis Sentinel does in its configuration.

    Raises:
        ProgramError: The text is not a string, or the mode is out of range.

    """

    text: str
    _: KW_ONLY
    mode: int | None = None
    overwrite: bool = True

    def __post_init__(self) -> None:
        text: object = self.text
        if not isinstance(text, str):
            raise ProgramError(f"files: expected a string or File(...), got {text!r}")
        if self.mode is not None and not (type(self.mode) is int and 0 <= self.mode <= MODE_MAX):
            raise ProgramError(f"mode: expected an octal number such as 0o600, got {self.mode!r}")


def as_file(contents: "str | File") -> File:
    """Return a value of `files=` as a `File`."""
    return contents if isinstance(contents, File) else File(contents)


def write_files(directory: Path, files: Iterable[tuple[str, "str | File"]]) -> None:
    """Create files, with their parent directories, in a node's data directory."""
    for name, contents in files:
        file, path = as_file(contents), directory / name
        if not file.overwrite and path.exists():
            continue
        path.parent.mkdir(parents=True, exist_ok=True)
        mode = SCRIPT_MODE if file.mode is None and file.text.startswith("#!") else file.mode
        if mode is not None:
            path.unlink(missing_ok=True)  # It may be read-only.
            path.touch(0o600)  # A secret is never readable by others, not even for a moment.
        path.write_text(file.text, encoding="utf-8")
        if mode is not None:
            path.chmod(mode)
