"""Reads values as postgresql.conf has them."""

import re
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from cutheal.systems.settings import all_problems, as_count, flattened, is_off

QUOTED = re.compile(r"\s*'((?:[^'\\]|\\.|'')*)'\s*(?:#.*)?")
ESCAPE = re.compile(r"'(')|\\([0-7]{1,3}|.)")
CONTROL_CHARACTERS = dict(zip("bfnrt", "\b\f\n\r\t", strict=True))

COUNTED_STANDBYS = re.compile(r"\s*(?:first|any)?\s*(\d+)\s*\((.*)\)\s*", re.IGNORECASE)


def as_parameters(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return settings under the names and with the values that the server would read from its file."""
    return {name.lower().replace("-", "_"): parse_value(value) for name, value in flattened(settings).items()}


def quoted(text: str) -> str:
    """Return a string as the server's file has it."""
    escaped = text.replace("\\", "\\\\").replace("'", "''").replace("\n", "\\n")
    return f"'{escaped}'"


def missing_standbys(parameters: Mapping[str, Any], standbys: Sequence[str]) -> str | None:
    """Return why a primary with only the named standbys would complete no commit, if it would not."""
    wanted = str(parameters.get("synchronous_standby_names", ""))
    level = parameters.get("synchronous_commit", "on")
    if not wanted.strip() or is_off(level) or str(level).lower() == "local":
        return None
    counted = COUNTED_STANDBYS.fullmatch(wanted.lower())
    needed, listed = (int(counted[1]), counted[2]) if counted else (1, wanted.lower())
    names = {name.strip().strip('"') for name in listed.split(",")}
    matching = [standby for standby in standbys if "*" in names or standby.lower() in names]
    if len(matching) >= needed:
        return None
    remedy = f"have {needed + 2} nodes running, as with nodes={needed + 2}"
    return (
        f"a commit waits for {needed} of the standbys in synchronous_standby_names='{wanted}', but the "
        f"standbys would be: {', '.join(standbys) or 'none'}; {remedy}"
        f"{'' if '*' in names else ', and name them all, or use *'}"
    )


def with_changed_standbys(wanted: str, added: Sequence[str], removed: Collection[str]) -> str:
    """Return a value of `synchronous_standby_names` for other members. An added one has the last priority."""
    counted = COUNTED_STANDBYS.fullmatch(wanted)
    start, end = counted.span(2) if counted else (0, len(wanted))
    listed = {entry.strip().strip('"').lower(): entry.strip() for entry in wanted[start:end].split(",")}
    kept = [entry for name, entry in listed.items() if name not in map(str.lower, removed)]
    new = [] if "*" in listed else [f'"{name}"' for name in added if name.lower() not in listed]
    if not wanted.strip() or (len(kept) == len(listed) and not new):
        return wanted
    return f"{wanted[:start]}{', '.join(kept + new)}{wanted[end:]}" if kept or new else ""


def replication_problem(parameters: Mapping[str, Any], standbys: int) -> str | None:
    """Return why standbys could not follow a primary with these parameters, if they could not."""
    if not standbys:
        return None
    problems = []
    if is_off(parameters.get("hot_standby")):
        problems.append("hot_standby has to stay on, because cutheal queries the standbys; or use nodes=1")
    senders, needed = as_count(parameters.get("max_wal_senders")), standbys + 1  # A copy takes two.
    if senders is not None and senders < needed:
        problems.append(f"max_wal_senders has to be at least {needed} for the standbys; or use nodes=1")
    return all_problems(*problems)


def parse_value(value: Any) -> Any:
    """Return a value without the quotes and escapes of the server's file."""
    match = QUOTED.fullmatch(value) if isinstance(value, str) else None
    return ESCAPE.sub(_unescape, match[1]) if match else value


def _unescape(escape: re.Match[str]) -> str:
    text = escape[1] or escape[2]
    return chr(int(text, 8)) if text[0] in "01234567" else CONTROL_CHARACTERS.get(text, text)
