"""The validation of individual settings, whether they come from the command line or from a TOML file.

Each parser takes the name of the setting, for its error message, and the raw value.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields, replace
from typing import Any

from cutheal.nodecore.config import TIME_SCALE_MIN, Limits, Profile, Timings, VerifyBy, parse_address
from cutheal.outcomes.errors import CuthealError

LOG_LEVELS = ("debug", "info", "warning", "error")


class SettingsError(CuthealError):
    """The node's configuration is invalid. The one-line message names the setting."""


def parse_setting(name: str, value: object) -> Any:
    """Return the validated value for the `NodeConfig` field of this name."""
    return _PARSERS[name](name, value)


def override_numbers[TableT: (Timings, Limits), Table: (Timings, Limits)](
    defaults: TableT, overrides: Mapping[str, object], section: str
) -> TableT:
    """Return the timings or limits with some values replaced. Each must be a finite positive number."""
    field_types = {field.name: type(getattr(defaults, field.name)) for field in fields(defaults)}
    changes = {}
    for name, value in overrides.items():
        if name not in field_types:
            raise SettingsError(f"{section}.{name} is unknown; choose from {', '.join(field_types)}")
        if isinstance(value, bool) or not isinstance(value, int | float) or not value > 0:
            raise SettingsError(f"{section}.{name}: expected a number above 0, got {value!r}")
        if not math.isfinite(value):
            raise SettingsError(f"{section}.{name}: expected a finite number, got {value!r}")
        if field_types[name] is int and value != int(value):
            raise SettingsError(f"{section}.{name}: expected an integer, got {value!r}")
        changes[name] = field_types[name](value)
    return replace(defaults, **changes)


def parse_host_port(name: str, value: object) -> str:
    """Return an `ip:port` in its canonical spelling."""
    address = parse_address(str(value))
    if address is None:
        raise SettingsError(f"{name}: expected ip:port, got {value!r}")
    return address


def _parse_boolean(name: str, value: object) -> bool:
    if not isinstance(value, bool):
        raise SettingsError(f"{name}: expected true or false, got {value!r}")
    return value


def _parse_string(name: str, value: object) -> str:
    if not (isinstance(value, str) and value.isprintable()):
        raise SettingsError(f"{name}: expected a printable string, got {value!r}")
    return value


def _parse_port(name: str, value: object) -> int:
    if not (type(value) is int and 0 <= value <= 65535):
        raise SettingsError(f"{name}: expected a port from 0 to 65535, got {value!r}")
    return value


def _parse_choice(name: str, value: object, choices: Sequence[str]) -> str:
    choice = _parse_string(name, value).strip().lower()
    if choice not in choices:
        *others, last = choices
        raise SettingsError(f"{name}: expected {', '.join(others)} or {last}, got {value!r}")
    return choice


def _parse_time_scale(name: str, value: object) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float) or not value >= TIME_SCALE_MIN:
        raise SettingsError(
            f"{name}: expected a number of at least {TIME_SCALE_MIN}, got {value!r}; "
            "below that, scheduling jitter alone makes live instances expire"
        )
    return float(value)


def _parse_address_list(name: str, value: object) -> tuple[str, ...]:
    if not isinstance(value, list):
        raise SettingsError(f"{name}: expected a list of ip:port, got {value!r}")
    addresses = [parse_host_port(name, item) for item in value]
    return tuple(dict.fromkeys(addresses))  # Drop duplicates, and keep the order.


def _parse_dial_table(name: str, value: object) -> tuple[tuple[str, str], ...]:
    if not isinstance(value, dict):
        raise SettingsError(
            f"{name}: expected a table from advertised address to dial address, got {value!r}"
        )
    return tuple(
        (parse_host_port(name, advertised), parse_host_port(name, dial)) for advertised, dial in value.items()
    )


_PARSERS: Mapping[str, Callable[[str, object], object]] = {
    "name": _parse_string,
    "host": _parse_string,
    "address": _parse_string,
    "client_port": _parse_port,
    "peer_port": _parse_port,
    "members": _parse_address_list,
    "members_file": _parse_string,
    "address_server": _parse_string,
    "dial": _parse_dial_table,
    "probe_dial": _parse_dial_table,
    "raft_port": _parse_port,
    "raft_dial": _parse_dial_table,
    "raft_join": _parse_boolean,
    "raft_sync": _parse_boolean,
    "data_dir": _parse_string,
    "identity_header": _parse_string,
    "identity_value": _parse_string,
    "time_scale": _parse_time_scale,
    "profile": lambda name, value: Profile(_parse_choice(name, value, tuple(Profile))),
    "verify_by": lambda name, value: VerifyBy(_parse_choice(name, value, tuple(VerifyBy))),
    "log_level": lambda name, value: _parse_choice(name, value, LOG_LEVELS),
}
