"""Reads settings as Redis reads redis.conf, including the files that `include` names."""

import glob
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from cutheal.systems.config_entries import Entry, bad_line, read_lines
from cutheal.systems.settings import as_text, comparable

ARGUMENT = re.compile(r""" "((?:[^"\\]|\\.)*)"(?!\S) | '((?:\\'|[^'])*)'(?!\S) | (\S+) """, re.VERBOSE)
ESCAPE = re.compile(r"\\(?:x([0-9a-fA-F]{2})|(.))")
CONTROL_CHARACTERS = dict(zip("abnrt", "\a\b\n\r\t", strict=True))

WILDCARD = re.compile(r"[*?[]")

OF_MACHINE = re.compile(
    r"""
      bind_source_addr | unixsocket\w* | protected_mode | tls_\w+ | rdma_\w+
    | (replica|cluster)_announce_\w+ | cluster_(enabled|port|preferred_endpoint_type)
    | pidfile | supervised | syslog_\w+
    | (master|primary)(auth|user) | aclfile
    """,
    re.VERBOSE,
)
"""The settings that cutheal replaces in a team's file, besides those that it refuses in `settings`."""


class Directive(NamedTuple):
    """One line of the configuration."""

    name: str
    arguments: Sequence[str]
    includes: tuple[str, ...] = ()
    """The paths or patterns that have led to its file, outermost first. They are empty for a setting."""
    is_unread: bool = False
    """Whether it is an `include` that cutheal cannot follow, so that it may change any earlier setting."""

    def has_name(self, name: str) -> bool:
        """Return whether it has this name, in any spelling. Many names also have a form with "slave"."""
        own, wanted = (comparable(text).replace("slave", "replica") for text in (self.name, name))
        return own == wanted

    @property
    def is_cycle(self) -> bool:
        """Whether it includes a file that is already being included."""
        return self.has_name("include") and " ".join(self.arguments) in self.includes


def directives_of(settings: Mapping[str, Any]) -> list[Directive]:
    """Return the settings in the order in which the server applies them, each file after its `include`."""
    given = [Directive(name, arguments_of(value)) for name, value in settings.items()]
    return [line for directive in given for line in _expand(directive)]


def read_redis_conf(path: Path) -> list[Entry]:
    """Return the entries of a team's file, with their values still in quotes. Raises UnreadableFile."""
    return read_lines(path, _parse)


def _parse(path: Path, lines: Sequence[str]) -> Iterator[Entry | Path]:
    for number, line in enumerate(map(str.strip, lines), 1):
        if not line or line.startswith("#"):
            continue
        name, *arguments = arguments_of(line)
        if name.lower() != "include":
            yield Entry(name.lower(), ARGUMENT.sub("", line, count=1).strip(), line)
        elif len(arguments) != 1:
            raise bad_line(path, number, "one path after include")
        else:
            yield from (path.parent / match for match in _matches(arguments[0], path.parent))


def _matches(pattern: str, directory: Path | None = None) -> list[str]:
    if not WILDCARD.search(pattern):
        return [pattern]
    # pathlib would match hidden files.
    return sorted(glob.glob(pattern.replace("[^", "[!"), root_dir=directory))  # noqa: PTH207


def _expand(directive: Directive) -> Iterator[Directive]:
    if not directive.has_name("include") or directive.is_cycle:
        yield directive
        return
    pattern = " ".join(directive.arguments)
    text = _read(pattern if directive.includes else pattern.replace("{{", "{").replace("}}", "}"))
    yield directive._replace(is_unread=text is None)
    for line in (text or "").split("\n"):
        if not line.lstrip().startswith("#") and (words := arguments_of(line)):
            yield from _expand(Directive(words[0].lower(), words[1:], (*directive.includes, pattern)))


def _read(pattern: str) -> str | None:
    """Return the text of the files that match, or None if only a node could tell what they contain.

    A relative path starts in the node's directory, and a placeholder differs between the nodes. If a file is
    missing or has a byte order mark, the server says so when it starts.
    """
    if not pattern.startswith("/"):
        return None
    paths = _matches(pattern)
    if not paths and "{" in pattern:
        return None
    try:
        # The server joins the files as they are, even if one does not end with a newline.
        joined = b"".join(path.read_bytes() for path in map(Path, paths) if not path.is_dir())
    except OSError, ValueError:
        return None
    return joined.decode(errors="surrogateescape")


def arguments_of(value: object) -> list[str]:
    """Split a value as the server splits a line of redis.conf."""
    return [
        ESCAPE.sub(_unescape, double) or single.replace("\\'", "'") or bare
        for double, single, bare in ARGUMENT.findall(as_text(value, "yes", "no"))
    ]


def _unescape(escape: re.Match[str]) -> str:
    return chr(int(escape[1], 16)) if escape[1] else CONTROL_CHARACTERS.get(escape[2], escape[2])
