"""Reads a team's my.cnf.

`my_print_defaults` would not do: it skips a file that is missing or that anyone may write, and MariaDB's
prints no quotes, so that its output cannot be given back to the server.
"""

import re
from collections.abc import Collection, Iterator, Sequence
from functools import partial
from pathlib import Path

from cutheal.systems.config_entries import Entry, bad_line, files_in, read_lines
from cutheal.systems.software import Installation

GROUP = re.compile(r"\[([^]]*)\].*")
INCLUDE = re.compile(r"!include(dir)?\s+(.+)")
OPTION = re.compile(r"""([\w.-]++)\s*+(?:=((?:"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|[^#])*+))?(?:#.*)?""")

OF_MACHINE = re.compile(
    r"""(skip_|disable_|enable_)?(
      port | bind_address | socket | networking | (extra|admin)_(port|address) | report_\w+ | mysqlx\w*
    | server_id | (super_)?read_only | (slave|replica)_start | master_(host|port|user|password)
    | (base|data|tmp)dir | pid_file | chroot | user | daemonize | init_file | grant_tables
    | log_error | syslog | log_syslog\w*
    | (admin_)?ssl\w* | require_secure_transport | proxy_protocol_networks
    | wsrep_(on|provider|cluster_address|new_cluster|start_position|node_\w+|notify_cmd)
    | wsrep_sst_(auth|donor|receive_address)
    | feedback\w* | group_replication_\w+ | s3_\w+ | hashicorp_\w+  # They reach other servers.
    )""",
    re.VERBOSE,
)

OF_MACHINE_IN_PROVIDER = re.compile(
    r"base_(host|port|dir)|gmcast\.(listen|mcast)_addr|ist\.recv_(addr|bind)|gcache\.(dir|name)|socket\.ssl\w*"
)
"""The same for the parts of `wsrep_provider_options`."""


def read_my_cnf(path: Path, server: Installation | None) -> list[Entry]:
    """Return the entries of the groups that a server reads, or that all do. Raises UnreadableFile."""
    groups = ["mysqld", "server"]
    if server:
        is_mariadb = server.software.name == "MariaDB"
        programs = ["mysqld", *(["mariadb", "mariadbd"] if is_mariadb else [])]
        groups += [*programs, *(f"{name}-{server.version[0]}.{server.version[1]}" for name in programs)]
        groups += ["client-server", "galera"] if is_mariadb else []
    return read_lines(path, partial(_parse, groups))


def with_value(entry: Entry, value: str) -> Entry:
    """Return an entry with another value."""
    return Entry(entry.name, value, f'{entry.name}="{value}"')


def _parse(groups: Collection[str], path: Path, lines: Sequence[str]) -> Iterator[Entry | Path]:
    group = None
    for number, line in enumerate(map(str.strip, lines), 1):
        if not line or line.startswith(("#", ";")):
            continue
        if include := INCLUDE.fullmatch(line):
            included = path.parent / include[2]
            yield from files_in(included, ".cnf") if include[1] else [included]
        elif heading := GROUP.fullmatch(line):
            group = heading[1].rstrip().lower()
        elif group is None:
            raise bad_line(path, number, "a group such as [mysqld] before the first option")
        elif option := OPTION.fullmatch(line):
            if group in groups:
                yield Entry(option[1], option[2] and option[2].strip(), line)
        elif group in groups or line.startswith(("[", "!")):
            raise bad_line(path, number, "name = value, a name, a [group] or an !include")
