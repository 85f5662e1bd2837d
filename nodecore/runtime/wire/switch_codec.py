"""The wire format of switches, the runtime settings of Nacos (protocol.md, "Runtime settings").

An *entry* is the name by which PUT /operator/switches sets a switch. GET shows a few under other names.
"""

import re
from collections.abc import Callable
from typing import Any, NamedTuple

from cutheal.nodecore.core.model.records import ServerStatus, SwitchDomain, split_commas
from cutheal.nodecore.errors import BadRequest
from cutheal.nodecore.runtime.wire.json_codec import decode_json

SwitchChange = tuple[str, object]
"""A field of `SwitchDomain` and its new value."""

_Parser = Callable[[str, str], object]
"""A function that takes the name of an entry, for error messages, and the text to parse."""

_MAX_INTEGER = 10**12
_VERSION = re.compile(r"[0-9]{1,9}\.[0-9]{1,9}\.[0-9]{1,9}")
_LANGUAGES = {"go": "Go", "java": "Java", "python": "Python", "c": "C", "csharp": "CSharp"}


class _Switch(NamedTuple):
    field: str
    parse: _Parser


def switches_body(switches: SwitchDomain) -> dict[str, object]:
    """Return the body of GET /operator/switches."""
    json_name_by_entry = {entry: name for name, entry in _ENTRY_BY_JSON_NAME.items()}
    json_name_by_entry["check"] = "healthCheckEnabled"
    settable = {
        json_name_by_entry.get(entry, entry): getattr(switches, switch.field)
        for entry, switch in _SWITCH_BY_ENTRY.items()
    }
    push_versions = {f"push{language}Version": version for language, version in switches.push_versions}
    return {
        "name": "00-00---000-NACOS_SWITCH_DOMAIN-000---00-00",
        **settable,
        "adWeightMap": {},
        "httpHealthParams": {"max": 5000, "min": 500, "factor": 0.85},
        "tcpHealthParams": {"max": 5000, "min": 1000, "factor": 0.75},
        "mysqlHealthParams": {"max": 3000, "min": 2000, "factor": 0.65},
        "incrementalList": [],
        "limitedUrlMap": dict(switches.limited_url_map),
        **push_versions,
        "enableAuthentication": switches.enable_authentication,
        "healthCheckWhiteList": switches.health_check_white_list,
        "checksum": None,
    }


def parse_switch_changes(entry: str, value: str, current: SwitchDomain) -> tuple[SwitchChange, ...]:
    """Return the changes that PUT /operator/switches requests.

    The value of the entry `batch` is a JSON object that uses the names of the GET response.

    Raises:
        BadRequest: The entry is unknown, or its value is invalid.
    """
    if entry == "batch":
        changes: list[SwitchChange] = []
        for name, item in decode_json(dict[str, Any], value, "value").items():
            changes += _parse_batch_item(name, item, current)
        return tuple(changes)
    if entry == "pushVersion":
        return (("push_versions", _parse_push_version(value, current)),)
    if entry not in _SWITCH_BY_ENTRY:
        known = ", ".join(sorted([*_SWITCH_BY_ENTRY, "batch", "pushVersion"]))
        raise BadRequest(f"entry: expected one of {known}, got {entry[:80]!r}")
    switch = _SWITCH_BY_ENTRY[entry]
    return ((switch.field, switch.parse(entry, value)),)


def _parse_batch_item(name: str, value: object, current: SwitchDomain) -> tuple[SwitchChange, ...]:
    if isinstance(value, bool):
        value = "true" if value else "false"
    is_scalar = value is not None and not isinstance(value, dict | list)
    entry = _ENTRY_BY_JSON_NAME.get(name, name)
    if is_scalar and entry in _SWITCH_BY_ENTRY and name in switches_body(current):
        return parse_switch_changes(entry, str(value), current)
    if name in _LIST_FIELDS and isinstance(value, list) and all(isinstance(item, str) for item in value):
        return ((_LIST_FIELDS[name], tuple(value)),)
    raise BadRequest(f"value: a batch cannot set {name[:80]!r} to {str(value)[:80]!r}")


def _parse_boolean(entry: str, value: str) -> bool:
    if value.lower() not in ("true", "false"):
        raise BadRequest(f"{entry}: expected true or false, got {value[:80]!r}")
    return value.lower() == "true"


def _integer_parser(minimum: int) -> _Parser:
    def parse(entry: str, value: str) -> int:
        is_integer = value.isascii() and value.isdigit() and len(value) <= 18
        if not (is_integer and minimum <= int(value) <= _MAX_INTEGER):
            raise BadRequest(
                f"{entry}: expected an integer from {minimum} to {_MAX_INTEGER}, got {value[:80]!r}"
            )
        return int(value)

    return parse


def _parse_fraction(entry: str, value: str) -> float:
    try:
        number = float(value)
    except ValueError:
        number = None
    if number is None or not 0 < number <= 1:
        raise BadRequest(f"{entry}: expected a number above 0 and up to 1, got {value[:80]!r}")
    return number


def _parse_server_status(entry: str, value: str) -> ServerStatus | None:
    if value in ("", "null"):
        return None
    if value not in set(ServerStatus):
        raise BadRequest(f"{entry}: expected null or one of {', '.join(ServerStatus)}, got {value[:80]!r}")
    return ServerStatus(value)


def _parse_limited_urls(entry: str, value: str) -> tuple[tuple[str, int], ...]:
    status_by_url: dict[str, int] = {}
    for part in split_commas(value):
        url, _, code = part.rpartition(":")
        is_status = code.isascii() and code.isdigit() and len(code) == 3 and 100 <= int(code) <= 599
        if not (url and is_status):
            raise BadRequest(f"{entry}: expected url:code,url:code with codes 100 to 599, got {part[:80]!r}")
        status_by_url[url] = int(code)
    return tuple(sorted(status_by_url.items()))


def _parse_push_version(value: str, current: SwitchDomain) -> tuple[tuple[str, str], ...]:
    language, _, version = value.partition(":")
    if language.lower() not in _LANGUAGES or not _VERSION.fullmatch(version):
        raise BadRequest(f"pushVersion: expected {'|'.join(_LANGUAGES)}:x.y.z, got {value[:80]!r}")
    versions = dict(current.push_versions) | {_LANGUAGES[language.lower()]: version}
    return tuple(versions.items())


# The minimums are those of Nacos. Durations are wall-clock milliseconds.
_SWITCH_BY_ENTRY = {
    "distroThreshold": _Switch("distro_threshold", _parse_fraction),
    "clientBeatInterval": _Switch("client_beat_interval_ms", _integer_parser(1)),
    "pushCacheMillis": _Switch("default_push_cache_ms", _integer_parser(10_000)),
    "defaultCacheMillis": _Switch("default_cache_ms", _integer_parser(1000)),
    "masters": _Switch("masters", lambda _entry, value: split_commas(value)),
    "distro": _Switch("distro_enabled", _parse_boolean),
    "check": _Switch("health_check_enabled", _parse_boolean),
    "healthCheckEnabled": _Switch("health_check_enabled", _parse_boolean),
    "pushEnabled": _Switch("push_enabled", _parse_boolean),
    "serviceStatusSynchronizationPeriodMillis": _Switch("service_status_period_ms", _integer_parser(5000)),
    "serverStatusSynchronizationPeriodMillis": _Switch("server_status_period_ms", _integer_parser(1000)),
    "healthCheckTimes": _Switch("check_times", _integer_parser(1)),
    "disableAddIP": _Switch("disable_add_ip", _parse_boolean),
    "sendBeatOnly": _Switch("send_beat_only", _parse_boolean),
    "limitedUrlMap": _Switch("limited_url_map", _parse_limited_urls),
    "enableStandalone": _Switch("enable_standalone", _parse_boolean),
    "overriddenServerStatus": _Switch("overridden_server_status", _parse_server_status),
    "defaultInstanceEphemeral": _Switch("default_instance_ephemeral", _parse_boolean),
    "distroServerExpiredMillis": _Switch("distro_server_expired_ms", _integer_parser(1)),
    "lightBeatEnabled": _Switch("light_beat_enabled", _parse_boolean),
    "autoChangeHealthCheckEnabled": _Switch("auto_change_health_check_enabled", _parse_boolean),
}

_ENTRY_BY_JSON_NAME = {
    "defaultPushCacheMillis": "pushCacheMillis",
    "distroEnabled": "distro",
    "checkTimes": "healthCheckTimes",
}
"""The switches whose name in the GET response differs from their entry."""

_LIST_FIELDS = {"healthCheckWhiteList": "health_check_white_list", "masters": "masters"}
"""The switches that a batch sets with a JSON list, and their fields."""
