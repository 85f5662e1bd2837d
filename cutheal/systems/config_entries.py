"""Splits a configuration file into its entries, and joins entries into a node's copy of it."""

import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

from cutheal import File
from cutheal.dependencies import require
from cutheal.files.text_files import MAX_DEPTH, UnreadableFile, read_text, too_deep
from cutheal.systems.accounts import literally
from cutheal.systems.settings import flattened

SIZE_MAX_MIB = 1
INCLUDE_DEPTH_MAX = 10
ENTRIES_MAX = 20_000
"""Includes and YAML's aliases can multiply the entries of a small file."""

_HIDDEN_BRACES = str.maketrans("{}", "\ue07b\ue07d")
"""Characters for private use, whose escapes in JSON differ from those of the braces in one digit."""


class Entry(NamedTuple):
    """One setting in a file. That of a YAML file has a dotted name, and no line."""

    name: str
    value: Any
    line: str = ""


Parser = Callable[[Path, Sequence[str]], Iterable[Entry | Path]]
"""Given a file and its lines, yields its entries, and each file that it includes in its place."""


def read_lines(path: Path, parse: Parser) -> list[Entry]:
    """Return the entries of a file that has one on each line. Raises UnreadableFile."""
    parts = _limited(path, _expand(path, parse, depth=0))
    return [part for part in parts if isinstance(part, Entry)]


def bad_line(path: Path, number: int, expected: str) -> UnreadableFile:
    """Return the error for a malformed line. It does not quote the line, which may have a secret."""
    return UnreadableFile(f"{path}, line {number}: expected {expected}")


def files_in(directory: Path, suffix: str) -> list[Path]:
    """Return the files of an included directory, in the order of their names. Raises UnreadableFile."""
    try:
        return sorted(path for path in directory.iterdir() if path.suffix == suffix and not path.is_dir())
    except OSError as error:
        raise UnreadableFile(f"{directory} cannot be read: {error.strerror}") from None


def read_yaml(path: Path, *, as_strings: bool = False) -> list[Entry]:
    """Return the entries of a YAML file. With `as_strings`, no word such as "off" is converted.

    Raises:
        UnreadableFile: The file is missing or malformed, or exceeds a limit.
    """
    require("pyyaml")
    import yaml  # noqa: PLC0415 - few tests need it

    text = read_text(path, max_mib=SIZE_MAX_MIB)
    try:
        # Merge keys multiply their entries while the values are built, so the nodes are counted before that.
        _limited(path, _walk(path, yaml.compose(text, yaml.SafeLoader), depth=0))
        document = yaml.load(text, yaml.BaseLoader if as_strings else yaml.SafeLoader) or {}
    except yaml.MarkedYAMLError as error:
        # Its own text quotes the line, and the problem may quote a password that begins with * or !.
        problem = re.sub(r""" ['"][^<].{2,}""", "", error.problem)
        raise UnreadableFile(f"{path}, line {error.problem_mark.line + 1}: {problem}") from None
    except RecursionError:
        raise too_deep(str(path)) from None
    except UnreadableFile:
        raise
    except yaml.YAMLError, ValueError:
        raise UnreadableFile(f"{path} is not valid YAML") from None
    if not isinstance(document, dict):
        raise UnreadableFile(f"{path}: expected YAML with lines such as `name: value`")
    return [Entry(str(name), value) for name, value in flattened(document).items()]


def as_copy(entries: Iterable[Entry], further_lines: str = "") -> File:
    """Return a node's file with the lines of some entries. Their braces are no placeholders."""
    return File(literally("".join(f"{entry.line}\n" for entry in entries)) + further_lines, mode=0o600)


def verbatim(value: Any) -> Any:
    """Return the value of an entry for `as_json`, so that its braces are not taken for placeholders."""
    if isinstance(value, Mapping):
        return {name: verbatim(inner) for name, inner in value.items()}
    if isinstance(value, list):
        return list(map(verbatim, value))
    return value.translate(_HIDDEN_BRACES) if isinstance(value, str) else value


def as_json(value: object, indent: int | None = 1) -> str:
    """Return the template for a server's YAML file, of which JSON is a subset."""
    text = json.dumps(value, indent=indent, default=str)
    return text.replace(r"\ue07b", r"\u007b").replace(r"\ue07d", r"\u007d")


def _expand(path: Path, parse: Parser, depth: int) -> Iterator[Entry | Path]:
    if depth > INCLUDE_DEPTH_MAX:
        raise UnreadableFile(f"{path} includes itself, or is more than {INCLUDE_DEPTH_MAX} includes deep")
    for part in parse(path, read_text(path, max_mib=SIZE_MAX_MIB).split("\n")):
        if "\0" in str(part if isinstance(part, Path) else part.line):
            raise UnreadableFile(f"{path} has a null character")
        yield part
        if isinstance(part, Path):
            yield from _expand(part, parse, depth + 1)


def _walk(path: Path, node: Any, depth: int) -> Iterator[object]:
    """Yield a node of YAML and all below it, as often as aliases repeat them."""
    if depth > MAX_DEPTH:
        raise too_deep(str(path))
    yield node
    children = getattr(node, "value", None)
    for child in children if isinstance(children, list) else ():
        for part in child if isinstance(child, tuple) else [child]:
            yield from _walk(path, part, depth + 1)


def _limited(path: Path, parts: Iterable[object]) -> list[object]:
    taken = list(islice(parts, ENTRIES_MAX + 1))
    if len(taken) > ENTRIES_MAX:
        raise UnreadableFile(f"{path} has more than the limit of {ENTRIES_MAX} entries")
    return taken
