"""Reads a team's postgresql.conf."""

import os
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from cutheal.systems.config_entries import Entry, bad_line, files_in, read_lines
from cutheal.systems.postgres_settings import parse_value

LINE = re.compile(r"([\w.$]++)\s*+=?\s*+('(?:[^'\\]|\\.|'')*'|[^\s#'=]+)\s*(?:#.*)?")

INCLUDES = ("include", "include_dir", "include_if_exists")

OF_MACHINE = re.compile(
    r"""
      port | listen_addresses | unix_socket_\w+ | bonjour\w* | primary_(conninfo|slot_name)
    | data_directory | (config|hba|ident|external_pid|promote_trigger)_file | stats_temp_directory
    | ssl\w* | krb_server_keyfile
    | logging_collector | log_(destination|directory|filename|file_mode) | syslog_\w+
    | lc_messages  # cutheal reads the log.
    | archive_(mode|library) | \w+_command | oauth_validator_libraries  # They reach the team's own services.
    | \w+\.\w*(host|hostname|conninfo|dsn|command)  # of extensions
    """,
    re.VERBOSE,
)


def read_postgresql_conf(path: Path) -> list[Entry]:
    """Return the entries of a file, with their values still in quotes. Raises UnreadableFile."""
    return read_lines(path, _parse)


def _parse(path: Path, lines: Sequence[str]) -> Iterator[Entry | Path]:
    for number, line in enumerate(map(str.strip, lines), 1):
        if not line or line.startswith("#"):
            continue
        if not (match := LINE.fullmatch(line)):
            raise bad_line(path, number, "name = value, with a string in single quotes")
        name, value = match[1].lower(), match[2]
        included = path.parent / parse_value(value)
        if name not in INCLUDES:
            yield Entry(name, value, f"{name} = {value}")
        elif name == "include_dir":
            yield from (file for file in files_in(included, ".conf") if not file.name.startswith("."))
        elif name == "include" or os.path.exists(included):  # noqa: PTH110 - must not raise
            yield included
