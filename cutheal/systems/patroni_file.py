"""Reads a team's patroni.yml, or the dynamic configuration that `patronictl show-config` prints."""

import re
from collections.abc import Collection
from pathlib import Path

from cutheal.systems.config_entries import Entry, read_yaml
from cutheal.systems.postgres_file import read_postgresql_conf

DYNAMIC = "bootstrap.dcs."
PARAMETERS = "postgresql.parameters."
CUSTOM_CONF = "postgresql.custom_conf"
"""It names a postgresql.conf. The entries of that file get this name as their section."""

PORTABLE = re.compile(
    r"""
      postgresql\.(use_pg_rewind|use_slots|remove_data_directory_on_\w+|pg_ctl_timeout)
    | log\.(level|traceback_level)
    """,
    re.VERBOSE,
)
"""The rest of these sections has addresses, accounts and commands, some under names of the team's choice."""


def read_patroni_yml(path: Path, dynamic_names: Collection[str]) -> list[Entry]:
    """Return the entries of a file, with those that override others last. Raises UnreadableFile."""
    entries = [entry for entry in read_yaml(path) if entry.value not in (None, {}) or "slots." in entry.name]
    if not any(entry.name.partition(".")[0] in ("scope", "name", "bootstrap") for entry in entries):
        entries = [
            entry._replace(name=DYNAMIC + entry.name)
            if entry.name.partition(".")[0] in dynamic_names
            else entry
            for entry in entries
        ]
    entries.sort(key=lambda entry: not entry.name.startswith(DYNAMIC))
    named = [entry for entry in entries if entry.name.removeprefix(DYNAMIC) == CUSTOM_CONF]
    included = read_postgresql_conf(path.parent / str(named[-1].value)) if named else []
    return [
        *(entry._replace(name=f"{CUSTOM_CONF}.{entry.name}") for entry in included),
        *(entry for entry in entries if entry not in named),
    ]


def setting_of(name: str) -> str:
    """Return the name that `settings` has for an entry."""
    return name.removeprefix(DYNAMIC).removeprefix(PARAMETERS).removeprefix(f"{CUSTOM_CONF}.")


def is_parameter(name: str) -> bool:
    """Return whether an entry is one of postgresql.conf."""
    return name.removeprefix(DYNAMIC).startswith((PARAMETERS, f"{CUSTOM_CONF}."))


def is_portable(name: str) -> bool:
    """Return whether an entry that is no parameter means the same on any machine."""
    own = name.removeprefix(DYNAMIC)
    is_dynamic = own != name and own.partition(".")[0] not in ("postgresql", "standby_cluster")
    return is_dynamic or bool(PORTABLE.fullmatch(own))
