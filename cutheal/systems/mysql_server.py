"""What `MySQL` and `Galera` have in common."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cutheal import File, NotInstalled, ProgramError
from cutheal.systems.accounts import WithAccount
from cutheal.systems.config_entries import Entry, as_copy
from cutheal.systems.config_file import LEADS_OUTSIDE, WithConfigFile
from cutheal.systems.mysql_file import OF_MACHINE, OF_MACHINE_IN_PROVIDER, read_my_cnf, with_value
from cutheal.systems.settings import all_problems, as_lines, comparable, is_on, unquoted
from cutheal.systems.software import Installation

PROBE = "DROP DATABASE IF EXISTS `cutheal probe`"
"""A write that is replicated, leaves nothing behind, and needs no lock that an application can hold."""

SWITCH_PREFIX = re.compile(r"^(skip|disable|enable)_")
REPLICATION_OFF = re.compile(r"(?:skip|disable)_(log_(?:slave|replica)_updates|wsrep_on)")

LIST_TIME_ZONES = r"""list_time_zones() {{
    mkdir -p tmp/zones
    # The pattern leaves out posix/ and right/, which repeat every zone and would triple the time to load.
    ln -sf /usr/share/zoneinfo/[A-Z]* tmp/zones
    [ -e tmp/zones/UTC ] && [ "$TZINFO_TO_SQL" ] ||
        echo "cutheal: named time zones need tzdata and mysql_tzinfo_to_sql, so none are loaded" >&2
    echo "USE mysql;"
    echo "SET sql_mode = '', sql_log_bin = 0, autocommit = 0;"
    echo "LOCK TABLES time_zone WRITE, time_zone_name WRITE, time_zone_transition WRITE,"
    echo "time_zone_transition_type WRITE;"
    # The tool's other statements are meant for a running server.
    "$TZINFO_TO_SQL" tmp/zones 2>/dev/null | grep -E '^(INSERT|SET @time_zone_id|[ ,]\(@|;)' || true
    echo "UNLOCK TABLES;"
    echo "SET autocommit = 1;"
    rm -r tmp/zones
}}"""
"""A shell function that prints the statements with which a new data directory gets the named time zones."""


@dataclass(frozen=True)
class MySqlServer(WithConfigFile, WithAccount):
    """The base class of systems that consist of MySQL or MariaDB servers."""

    def _read_entries(self, path: Path) -> Iterable[Entry]:
        try:
            server = self.installation()
        except ProgramError:  # The file is read again when a cluster starts, after any download.
            server = None
        return read_my_cnf(path, server)

    def _is_of_machine(self, name: str) -> bool:
        return bool(OF_MACHINE.fullmatch(name))

    def _is_cumulative(self, name: str) -> bool:
        return comparable(name) == "plugin_load_add"

    def _adapt(self, entry: Entry) -> Entry | None:
        name, value = comparable(entry.name), unquoted(entry.value or "")
        if name == "log_bin" and "/" in value:  # The path also switches the log on.
            return with_value(entry, "binlog")
        if name == "wsrep_provider_options":
            parts = value.split(";")
            kept = [part for part in parts if not _is_provider_option_of_machine(part)]
            return entry if kept == parts else with_value(entry, ";".join(kept))
        return super()._adapt(entry)

    def _option_files(self, group: str, settings: Mapping[str, Any], end: str = "") -> dict[str, str | File]:
        """Return my.cnf, in which the team's file overrides only cutheal's defaults among some settings."""
        if not self.config_file:
            return {"my.cnf": f"[{group}]\n{as_lines(settings)}{end}"}
        last = {
            name: value
            for name, value in settings.items()
            if name in self.settings or self._is_reserved(name) or self._is_of_machine(comparable(name))
        }
        first = {name: value for name, value in settings.items() if name not in last}
        return {
            "my.cnf": f"[{group}]\n{as_lines(first)}!include {{data_dir}}/team.cnf\n{as_lines(last)}{end}",
            "team.cnf": as_copy([Entry("", None, "[mysqld]"), *self._entries]),
        }

    def _is_reserved(self, name: str) -> bool:
        switched_off = REPLICATION_OFF.fullmatch(comparable(name))
        return super()._is_reserved(switched_off[1] if switched_off else name)

    def _setting(self, name: str, default: object = None) -> Any:
        """Return the value of an option. One without a value is on, and a prefix such as skip- negates it."""
        found = default
        for key, value in self._all_settings.items():
            given, spelled = "ON" if value is None else unquoted(value), comparable(key)
            if spelled in (comparable(name), f"enable_{comparable(name)}"):
                found = given
            elif SWITCH_PREFIX.sub("", spelled) == comparable(name):
                found = "ON" if str(given) == "0" else "OFF"
        return found

    def _settings_problem(self) -> str | None:
        problems = [
            f"{name} has to stay off, because cutheal connects over plain TCP"
            for name in ("skip-networking", "require_secure_transport")
            if is_on(self._setting(name))
        ]
        problems += [
            f"{name}: cutheal would not see the settings in other files; use config_file="
            for name in self.settings
            if name.lstrip().startswith("!")
        ]
        return all_problems(*problems)

    @property
    def _crash_losses(self) -> dict[str, str]:
        """The entry of `known_losses` for a log of InnoDB that is not written and synced at each commit."""
        level = str(self._setting("innodb_flush_log_at_trx_commit", 1))
        event, cause = {"0": ("restart", "A crash"), "2": ("power_loss", "A power loss")}.get(level, ("", ""))
        remedy = 'The setting "innodb_flush_log_at_trx_commit": 1 prevents that.'
        return {event: f"{cause} of all nodes loses the latest commits. {remedy}"} if event else {}

    @property
    def _database(self) -> str:
        return str(self.database or "test")

    @property
    def outage_loss(self) -> str | None:
        engine = str(self._setting("default_storage_engine")).upper()
        if engine in ("MEMORY", "HEAP"):
            return f"{self.name} is configured to keep no rows on disk (default_storage_engine={engine})"
        return None


def _is_provider_option_of_machine(option: str) -> bool:
    name = option.partition("=")[0].strip()
    return bool(OF_MACHINE_IN_PROVIDER.fullmatch(name) or LEADS_OUTSIDE.search(option))


def schema_settings(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the defaults that an application's schema needs, to go before the user's settings."""
    given = {comparable(name): unquoted(value) for name, value in settings.items()}
    # The name of a collation begins with its character set, except for MariaDB's `uca1400_*`.
    collation = str(given.get("collation_server", "utf8mb4")).replace("uca1400", "utf8mb4")
    return {
        # Naming a character set also selects its usual collation, instead of the one that is compiled in.
        "character_set_server": collation.partition("_")[0],
        # With a binary log, triggers and functions would need SUPER, which exempts a user from `read_only`.
        "loose-log_bin_trust_function_creators": "ON",
    }


def time_zone_tool(found: Installation) -> str:
    """Return `TZINFO_TO_SQL` for `LIST_TIME_ZONES`. It is empty if a minimal installation lacks the tool."""
    try:
        return found.tool("mariadb-tzinfo-to-sql", "mysql_tzinfo_to_sql")
    except NotInstalled:
        return ""
