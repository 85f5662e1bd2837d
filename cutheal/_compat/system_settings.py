"""Until 0.14, a setting's value None reached the server as text, which some take for the word "none"."""

from typing import Any

from cutheal.systems.settings import comparable

TAKE_THE_WORD_NONE = {
    # PostgreSQL
    "log_statement",
    "stats_fetch_consistency",
    "track_functions",
    # MySQL and MariaDB
    "binlog_checksum",
    "innodb_change_buffering",
    "innodb_checksum_algorithm",
    "innodb_compression_algorithm",
    "log_output",
    "slave_parallel_mode",
}


def spell_out_none(system: Any) -> None:
    """Replace None with that word in those of a system's settings that have it among their values."""
    names = (name for name, value in system.settings.items() if value is None)
    if words := {name: "none" for name in names if comparable(name) in TAKE_THE_WORD_NONE}:
        object.__setattr__(system, "settings", {**system.settings, **words})
