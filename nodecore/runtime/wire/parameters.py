"""Parsers and validators for request parameters, with the defaults and the leniency of Nacos.

A parameter is either accepted, or rejected with a `BadRequest` that says what was expected. No client input
reaches the core without validation. The parameters are listed in protocol.md, "The client API".
"""

import ipaddress
import math
import re
import socket
from collections.abc import Mapping
from typing import Any

from cutheal.nodecore.core.model import operations, records
from cutheal.nodecore.core.model.subscriber import Subscriber
from cutheal.nodecore.errors import BadRequest, Malformed
from cutheal.nodecore.runtime.wire.json_codec import decode_json, to_metadata

MAX_WEIGHT = 10000
_MIN_POSITIVE_WEIGHT = 0.01
MAX_PORT = 65535
_MAX_NAME_LENGTH = 512

_SERVICE_NAME = re.compile(r"[0-9a-zA-Z@.:_-]+")
_CLUSTER_NAME = re.compile(r"[0-9a-zA-Z-]+")
_NAMESPACE = re.compile(r"[0-9a-zA-Z_.-]+")
_HOST = re.compile(r"[0-9a-zA-Z.:_-]+")
_DIGITS_AND_DOTS = re.compile(r"[0-9.]+")
_TRUE_WORDS = frozenset({"true", "on", "yes", "y", "t"})

Parameters = Mapping[str, str]


def required(parameters: Parameters, name: str) -> str:
    """Return a parameter that must be present and not blank."""
    value = parameters.get(name, "").strip()
    if not value:
        raise BadRequest(f"Param '{name}' is required.")  # This is Nacos' wording.
    return value


def optional(parameters: Parameters, name: str, default: str = "") -> str:
    """Return a parameter without surrounding whitespace, or the default if it is absent or blank."""
    return parameters.get(name, "").strip() or default


def flag(parameters: Parameters, name: str, *, default: bool) -> bool:
    """Return an optional boolean parameter, parsed with `parse_boolean`."""
    text = optional(parameters, name)
    return parse_boolean(text) if text else default


def is_true(parameters: Parameters, name: str) -> bool:
    """Return whether a parameter is `true` in any case, like Java's `Boolean.parseBoolean`."""
    return optional(parameters, name).lower() == "true"


def grouped_service(parameters: Parameters) -> str:
    """Return the service as `group@@service`. A group inside `serviceName` overrides `groupName`."""
    name = required(parameters, "serviceName")
    if "@@" not in name:
        group = optional(parameters, "groupName", records.DEFAULT_GROUP)
        name = f"{group}@@{name}"
    return validate_service(name)


def parse_subscriber(parameters: Parameters, agent: str, remote_ip: str) -> Subscriber | None:
    """Return the subscriber at `clientIP` (default: `remote_ip`) and `udpPort`, or None without a port."""
    udp_port = parse_port("udpPort", optional(parameters, "udpPort", "0"))
    if not udp_port:
        return None
    return Subscriber(
        ip=_parse_client_ip(optional(parameters, "clientIP", remote_ip)),
        port=udp_port,
        agent=_validate_length("User-Agent", agent),
        clusters=_validate_length("clusters", parameters.get("clusters", "")),
        app=_validate_length("app", optional(parameters, "app", "unknown")),
    )


def parse_boolean(text: str) -> bool:
    """Parse a boolean as Nacos does: true, on, yes, y and t in any case are true, and the rest is false."""
    return text.lower() in _TRUE_WORDS


def parse_port(name: str, text: str) -> int:
    """Parse a port number."""
    return parse_integer(name, text, MAX_PORT)


def parse_integer(name: str, text: str, maximum: int) -> int:
    """Parse an integer from 0 to `maximum`, which has at most nine digits."""
    if not (text.isascii() and text.isdigit() and len(text) <= 9 and int(text) <= maximum):
        raise BadRequest(f"{name}: expected 0 to {maximum}, got {_truncate(text)}")
    return int(text)


def parse_number(name: str, text: str, maximum: int) -> float:
    """Parse a number from 0 to `maximum`."""
    try:
        number = float(text)
    except ValueError:
        number = math.nan
    if not math.isfinite(number):
        raise BadRequest(f"{name}: expected a number, got {_truncate(text)}")
    return _validate_range(name, number, maximum)


def parse_weight(text: str) -> float:
    """Parse a weight, and raise a tiny one as Nacos does. The checksums of the two would otherwise differ."""
    weight = parse_number("weight", text, MAX_WEIGHT)
    return max(weight, _MIN_POSITIVE_WEIGHT) if weight > 0 else weight


def parse_consistency(text: str) -> operations.Consistency:
    """Parse the consistency level of a read."""
    if text not in set(operations.Consistency):
        choices = " or ".join(operations.Consistency)
        raise BadRequest(f"consistency: expected {choices}, got {_truncate(text)}")
    return operations.Consistency(text)


def parse_metadata(text: str) -> records.Metadata:
    """Parse metadata, given as a JSON object or as `k=v,k=v`."""
    if not text.startswith("{"):
        return _parse_key_value_pairs(text)
    try:
        return to_metadata(decode_json(dict[str, Any], text, "metadata"), "metadata")
    except Malformed as error:
        raise BadRequest(f"metadata format incorrect: {error}") from error


def validate_service(name: str) -> str:
    """Return `group@@service` if it has both parts and only allowed characters."""
    _validate_name("serviceName", name, _SERVICE_NAME, "0-9a-zA-Z-._:@")
    group, _, service = name.partition("@@")
    if not group or not service:
        raise BadRequest(  # This is Nacos' wording.
            "Param 'serviceName' is illegal, it should be format as 'groupName@@serviceName', "
            f"current: {_truncate(name)}"
        )
    return name


def validate_cluster(name: str) -> str:
    """Return a cluster name if it has only allowed characters."""
    return _validate_name("clusterName", name, _CLUSTER_NAME, "0-9a-zA-Z-")


def validate_namespace(name: str) -> str:
    """Return a namespace if it has only allowed characters."""
    return _validate_name("namespaceId", name, _NAMESPACE, "0-9a-zA-Z_.-")


def validate_ip(value: str) -> str:
    """Return an IP address or host name. A value of only digits and dots must be a valid IPv4 address."""
    _validate_name("ip", value, _HOST, "0-9a-zA-Z.:_-")
    if _DIGITS_AND_DOTS.fullmatch(value):
        try:
            socket.inet_pton(socket.AF_INET, value)
        except OSError as error:
            raise BadRequest(f"ip: expected an IPv4 address or a name, got {_truncate(value)}") from error
    return value


def validate_port(port: int) -> int:
    """Return a port number if it is in range."""
    _validate_range("port", port, MAX_PORT)
    return port


def validate_selector(parameters: Parameters) -> None:
    """Reject any selector except `{"type": "none"}`, the only one that nodecore supports."""
    text = optional(parameters, "selector")
    if text in ("", "none"):
        return
    if decode_json(dict[str, Any], text, "selector").get("type", "none") != "none":
        raise BadRequest(f'selector: expected {{"type": "none"}}, got {_truncate(text)}')


def _parse_key_value_pairs(text: str) -> records.Metadata:
    pairs: dict[str, str] = {}
    for part in text.split(","):
        name, separator, value = part.partition("=")
        if not separator or not name.strip():
            expected = '{"k": "v"} or k=v,k=v'
            raise BadRequest(f"metadata format incorrect: expected {expected}, got {_truncate(part)}")
        pairs[name.strip()] = value.strip()
    return tuple(sorted(pairs.items()))


def _parse_client_ip(text: str) -> str:
    try:
        return str(ipaddress.ip_address(text))
    except ValueError as error:
        raise BadRequest(f"clientIP: expected an IP address to push to, got {_truncate(text)}") from error


def _validate_range(name: str, value: float, maximum: int) -> float:
    if not 0 <= value <= maximum:
        raise BadRequest(f"{name}: expected 0 to {maximum}, got {value}")
    return value + 0.0  # This turns -0.0 into 0.0. It would print differently, and change the checksum.


def _validate_name(name: str, value: str, pattern: re.Pattern[str], allowed: str) -> str:
    if not pattern.fullmatch(value):
        raise BadRequest(f"{name} can only have these characters: {allowed}, current: {_truncate(value)}")
    return _validate_length(name, value)


def _validate_length(name: str, value: str) -> str:
    if len(value) > _MAX_NAME_LENGTH:
        raise BadRequest(f"{name}: expected up to {_MAX_NAME_LENGTH} characters, got {len(value)}")
    return value


def _truncate(value: str) -> str:
    return value if len(value) <= 80 else f"{value[:80]}..."
