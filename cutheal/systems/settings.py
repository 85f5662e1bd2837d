"""Reads the `settings` of a system, and writes them as the servers take them."""

import re
from collections.abc import Collection, Mapping
from typing import Any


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
        if value == {}:
            branch.setdefault(rest, {})
        else:
            branch[rest] = value
    return tree


def as_text(value: object, yes: str = "true", no: str = "false") -> str:
    """Return a setting's value as a server's configuration has it."""
    if isinstance(value, bool):
        return yes if value else no
    return str(value)


def as_lines(settings: Mapping[str, Any]) -> str:
    """Return a configuration file with a line `name=value` for each setting."""
    return "".join(f"{name}={as_text(value)}\n" for name, value in flattened(settings).items())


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
