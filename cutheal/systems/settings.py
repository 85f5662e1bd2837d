"""Reads the `settings` of a system, and writes them as the servers take them."""

import re
from collections.abc import Collection, Mapping, Sequence
from typing import Any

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
"""The settings that have the word "none" among their values."""


def flattened(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return nested settings under dotted names: `{"a": {"b": 1}}` becomes `{"a.b": 1}`."""
    flat: dict[str, Any] = {}
    for name, value in settings.items():
        if isinstance(value, Mapping) and value:
            flat |= {f"{name}.{inner}": leaf for inner, leaf in flattened(value).items()}
        else:
            flat[name] = value
    return flat


def nested(settings: Mapping[str, Any], innermost: Collection[str] = ()) -> dict[str, Any]:
    """Return the reverse of `flattened`. In the `innermost` sections, a dot is part of a name."""
    tree: dict[str, Any] = {}
    for name, value in settings.items():
        branch, section, rest = tree, "", name
        while "." in rest and section not in innermost:
            section, rest = rest.split(".", 1)
            if not isinstance(branch.get(section), dict):
                branch[section] = {}
            branch = branch[section]
        if value == {} or (value is None and isinstance(branch.get(rest), dict)):
            branch.setdefault(rest, {})  # An empty section leaves the earlier settings in it.
        else:
            branch[rest] = value
    return tree


def with_none_spelled_out(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings with the word "none" in place of None, where a setting has that value."""
    return {
        name: "none" if value is None and comparable(name) in TAKE_THE_WORD_NONE else value
        for name, value in settings.items()
    }


def as_text(value: object, yes: str = "true", no: str = "false") -> str:
    """Return a setting's value as a server's configuration has it."""
    if isinstance(value, bool):
        return yes if value else no
    return str(value)


def as_lines(settings: Mapping[str, Any]) -> str:
    """Return a configuration file with a line `name=value` for each setting, or only `name` for None."""
    return "".join(
        f"{name}\n" if value is None else f"{name}={as_text(value)}\n"
        for name, value in flattened(settings).items()
    )


def has_none(value: object) -> bool:
    """Return whether a value is None, or has None in one of its lists or sections."""
    if isinstance(value, Mapping):
        return any(map(has_none, value.values()))
    return any(map(has_none, value)) if isinstance(value, list | tuple) else value is None


def all_problems(*problems: str | None) -> str | None:
    """Return the problems that exist as one line, so that a single run names all of them."""
    return "; also, ".join(filter(None, problems)) or None


def reserved_problem(names: Sequence[str], where: str = "") -> str | None:
    """Return the refusal of settings that cutheal relies on, if there are any."""
    if not names:
        return None
    is_login = any(comparable(name) in ("requirepass", "default_pass", "hba_file") for name in names)
    return (
        f"{', '.join(names)}{where} cannot be changed, because cutheal relies on "
        f"{'it' if len(names) == 1 else 'them'}{'; use password=' if is_login else ''}"
    )


def unquoted(value: Any) -> Any:
    """Return a value without the quotes that a file in the manner of YAML would have around it."""
    if not isinstance(value, str):
        return value
    if single := re.fullmatch(r"'((?:[^']|'')*)'", value.strip()):
        return single[1].replace("''", "'")
    if double := re.fullmatch(r'"((?:[^"\\]|\\.)*)"', value.strip()):
        return re.sub(r'\\(["\\])', r"\1", double[1])
    return value


def is_on(value: object) -> bool:
    """Return whether a value is one of the usual words for true."""
    return str(unquoted(value)).lower() in ("true", "t", "on", "yes", "y", "1", "enable", "enabled")


def is_off(value: object) -> bool:
    """Return whether a value is one of the usual words for false. Any other is for the server to reject."""
    return str(unquoted(value)).lower() in ("false", "f", "off", "no", "n", "0", "disable", "disabled")


def as_count(value: object) -> int | None:
    """Return a value as an integer. If it is none, the server gets to reject it."""
    text = str(unquoted(value)).strip()
    return int(text) if text.isdecimal() else None


def comparable(name: str) -> str:
    """Return a setting's name without the differences in spelling that some servers ignore."""
    return name.strip().lower().lstrip("-").replace("-", "_").removeprefix("loose_")
