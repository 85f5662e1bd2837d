"""Reads the files that users supply: histories, schedules, member lists, settings and earlier results.

Text is UTF-8, with or without a byte order mark, and with any line ending. A file whose name ends in `.gz` is
decompressed. Any other content, and a file that exceeds a limit on its size or nesting, is refused with a
one-line `UnreadableFile`.
"""

import gzip
import json
import re
import tomllib
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from io import BufferedReader, BytesIO, TextIOWrapper
from pathlib import Path
from typing import Any

from cutheal.outcomes.errors import CuthealError

MIB = 2**20
GIB_IN_MIB = 1024
MAX_SIZE_MIB = 64
"""The default size limit. It also applies after decompression."""
MAX_DEPTH = 100
"""The default limit on nested arrays, objects and tables."""
MAX_DIGITS = 4300
"""Python's limit for converting a string to an integer, which the parsers enforce."""
MAX_EXPANSION = 100
"""A compressed file may grow to this multiple of its size, or to 1 GiB, so that a bomb is refused quickly."""

_JSON_STRUCTURE = json.JSONDecoder(object_pairs_hook=lambda pairs: [value for _, value in pairs])
"""Parses an object as the list of its values, because a dictionary would hide those of a repeated name."""

_TOO_MANY_KEY_PARTS = rf"""(?:\.[ \t]*+(?:[\w-]++|"(?:[^"\\\n]|\\.)*+"|'[^'\n]*+')[ \t]*+){{{MAX_DEPTH}}}"""
"""tomllib reads a dotted key without recursion, but with quadratic time and memory."""


class UnreadableFile(CuthealError, ValueError):
    """A file cannot be read, is malformed or exceeds a limit. The one-line message names the file."""


def text_lines(path: Path, *, max_mib: int = MAX_SIZE_MIB) -> Iterator[str]:
    r"""Yield the lines of a text file. Each ends with "\n", except perhaps the last.

    Raises:
        UnreadableFile: The file is missing, is not UTF-8, or is larger than `max_mib`.

    """
    with _opened(path, max_mib) as file, _decoded(file, str(path)) as text:
        remaining = max_mib * MIB  # The size of a pipe is not known in advance.
        while line := text.readline(remaining + 1):
            remaining -= len(line)
            if remaining < 0:
                raise _too_large(str(path), max_mib)
            yield line


def read_text(path: Path, *, max_mib: int = MAX_SIZE_MIB) -> str:
    """Return the content of a text file, decoded as by `text_lines`.

    Raises:
        UnreadableFile: The file is missing, is not UTF-8, or is larger than `max_mib`.

    """
    with _opened(path, max_mib) as file:
        return _read_all(file, str(path), max_mib)


def text_of(data: bytes, where: str, *, max_mib: int = MAX_SIZE_MIB) -> str:
    """Decode the content of a file like `read_text`. Errors call it `where`."""
    return _read_all(BufferedReader(BytesIO(data)), where, max_mib)


def read_json_text(path: Path, *, max_mib: int = MAX_SIZE_MIB, max_depth: int = MAX_DEPTH) -> str:
    """Return the text of a JSON file that is within the limits, for callers that decode it with msgspec.

    Raises:
        UnreadableFile: The file cannot be read, is not JSON, or exceeds a limit.

    """
    text = read_text(path, max_mib=max_mib)
    try:
        check_json_limits(text, str(path), max_depth=max_depth)
    except json.JSONDecodeError as error:
        raise UnreadableFile(f"{path} is not valid JSON: {error}") from None
    return text


def read_toml(path: Path, *, max_mib: int = 1) -> dict[str, Any]:
    """Return the parsed content of a TOML file.

    Raises:
        UnreadableFile: The file cannot be read, is not TOML, or exceeds a limit.

    """
    text = read_text(path, max_mib=max_mib)
    if re.search(_TOO_MANY_KEY_PARTS, text):
        raise too_deep(str(path))
    try:
        document = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise UnreadableFile(f"{path}: {error}") from None
    except RecursionError:
        raise too_deep(str(path)) from None
    except ValueError:
        raise too_many_digits(str(path)) from None
    if is_deeper(document, MAX_DEPTH + 1):  # The document itself is no level.
        raise too_deep(str(path))
    return document


def check_json_limits(text: str, where: str, *, max_depth: int = MAX_DEPTH) -> None:
    """Parse JSON, to refuse it before other code recurses over it. Errors call the text `where`.

    Raises:
        UnreadableFile: The text exceeds `max_depth` or `MAX_DIGITS`.
        json.JSONDecodeError: The text is not JSON.

    """
    try:
        structure = _JSON_STRUCTURE.decode(text)
    except json.JSONDecodeError:
        raise
    except RecursionError:
        raise too_deep(where, max_depth) from None
    except ValueError:
        raise too_many_digits(where) from None
    # How deep the parser gets depends on the version of Python, and on the caller's stack.
    if is_deeper(structure, max_depth):
        raise too_deep(where, max_depth)


def is_deeper(value: object, max_depth: int) -> bool:
    """Return whether a value has more than `max_depth` levels of lists and dictionaries."""
    level = [value] if isinstance(value, list | dict) else []
    for _ in range(max_depth):
        if not level:
            break
        members = (parent.values() if isinstance(parent, dict) else parent for parent in level)
        level = [child for children in members for child in children if type(child) in (list, dict)]
    return bool(level)


def too_deep(where: str, max_depth: int = MAX_DEPTH) -> UnreadableFile:
    """Return the error for input that is nested too deeply."""
    return UnreadableFile(f"{where} is nested deeper than the limit of {max_depth} levels")


def too_many_digits(where: str) -> UnreadableFile:
    """Return the error for input with too long a number."""
    return UnreadableFile(f"{where} has a number that is longer than the limit of {MAX_DIGITS} digits")


def _too_large(where: str, max_mib: int) -> UnreadableFile:
    limit = f"{max_mib} MiB" if max_mib % GIB_IN_MIB else f"{max_mib // GIB_IN_MIB} GiB"
    return UnreadableFile(f"{where} is larger than the limit of {limit}")


def _not_utf8(where: str, byte: int) -> UnreadableFile:
    return UnreadableFile(
        f"{where} has to be text in UTF-8, but has the byte 0x{byte:02x}; "
        "save it as UTF-8, or end its name in .gz if it is compressed with gzip"
    )


def _read_all(file: BufferedReader | gzip.GzipFile, where: str, max_mib: int) -> str:
    chunks: list[str] = []
    with _decoded(file, where) as stream:
        while chunk := stream.read(MIB):
            if len(chunks) == max_mib:
                raise _too_large(where, max_mib)
            chunks.append(chunk)
    return "".join(chunks)


@contextmanager
def _opened(path: Path, max_mib: int) -> Iterator[BufferedReader | gzip.GzipFile]:
    """Open the decompressed bytes of a file. A regular file that is too large is refused up front."""
    try:
        if path.stat().st_size > max_mib * MIB:
            raise _too_large(str(path), max_mib)
        is_compressed = path.suffix.lower() == ".gz"
        if is_compressed and path.is_file():
            _check_decompressed_size(path, max_mib)
        with gzip.open(path) if is_compressed else path.open("rb") as file:
            yield file
    except (OSError, EOFError, zlib.error) as error:
        raise UnreadableFile(f"{path} cannot be read: {getattr(error, 'strerror', None) or error}") from None


def _check_decompressed_size(path: Path, max_mib: int) -> None:
    expanded_mib = max(GIB_IN_MIB, MAX_EXPANSION * path.stat().st_size // MIB)
    limit_mib = min(max_mib, expanded_mib)
    with gzip.open(path) as file:
        for _ in range(limit_mib + 1):
            if not file.read(MIB):
                return
    error = _too_large(f"{path}, once decompressed,", limit_mib)
    raise error if limit_mib == max_mib else UnreadableFile(f"{error}; decompress it first")


@contextmanager
def _decoded(file: BufferedReader | gzip.GzipFile, where: str) -> Iterator[TextIOWrapper]:
    if 0 in file.peek(1)[:64]:  # ASCII characters in UTF-16 are also valid UTF-8, with a null beside each.
        raise _not_utf8(where, 0)
    try:
        with TextIOWrapper(file, encoding="utf-8-sig") as text:
            yield text
    except UnicodeDecodeError as error:
        raise _not_utf8(where, error.object[error.start]) from None
