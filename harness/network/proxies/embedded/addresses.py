"""Parses proxy addresses as Go does, and rejects all that are not on the loopback interface.

The messages of `BadAddress` are those of Go's `net` package, because clients compare them.
"""

import ipaddress
import re
import socket
from contextlib import suppress
from typing import NamedTuple

from cutheal.harness.faults.cut import PORT_MAX
from cutheal.harness.faults.node_links import address_text
from cutheal.harness.machine.sockets.ports import HOST
from cutheal.harness.network.proxies.embedded import ApiRefused

WILDCARD_HOSTS = ("", "0.0.0.0", "::")


class BadAddress(ApiRefused):
    """An address that Go cannot parse. The message is Go's."""

    status = 500


class NotLoopback(ApiRefused):
    """An address that is not on the loopback interface."""


class LoopbackAddress(NamedTuple):
    """A loopback address. Port 0 lets the kernel choose."""

    host: str
    port: int

    def __str__(self) -> str:
        return address_text(self.host, self.port)

    @property
    def family(self) -> socket.AddressFamily:
        """The address family of a socket for this address."""
        return socket.AF_INET6 if ":" in self.host else socket.AF_INET


def listen_address(text: str) -> LoopbackAddress:
    """Parse a proxy's `listen` field. An empty string means 127.0.0.1:0.

    Raises:
        BadAddress: the syntax is invalid.
        NotLoopback: other machines could reach the address.
    """
    host, port = _split_host_port(text or f"{HOST}:0")
    return _require_loopback(host, port, text, "listen")


def upstream_addresses(text: str) -> list[LoopbackAddress]:
    """Parse a proxy's `upstream` field, and return the addresses to try in order."""
    host, port = _split_host_port(text)
    first = _require_loopback(HOST if host in WILDCARD_HOSTS else host, port, text, "upstream")
    return [first, LoopbackAddress("::1", port)] if host == "localhost" else [first]


def _require_loopback(host: str, port: int, given: str, field: str) -> LoopbackAddress:
    """Return the parsed address. `given` and `field` are for the error message."""
    with suppress(ValueError):
        address = ipaddress.ip_address(HOST if host == "localhost" else host)
        if address.is_loopback:
            return LoopbackAddress(str(address), port)
    raise NotLoopback(
        f"{field}: expected a loopback address such as {HOST}:{port}, got {given}; "
        f"the embedded backend supports only connections within this machine"
    )


def _split_host_port(text: str) -> tuple[str, int]:
    """Split an address like Go's net.SplitHostPort."""
    bracketed = re.fullmatch(r"\[([^\[\]]*)\]:([^:\[\]]*)", text)
    plain = re.fullmatch(r"([^:\[\]]*):([^:\[\]]*)", text)
    if matched := bracketed or plain:
        return matched[1], _parse_port(matched[2])
    raise BadAddress(f"address {text}: {_syntax_error(text)}")


def _syntax_error(text: str) -> str:
    host, closing, rest = text.partition("]")
    if ":" not in text or (host.startswith("[") and closing and ":" not in rest[:1]):
        return "missing port in address"
    if host.startswith("[") and not closing:
        return "missing ']' in address"
    if rest.count(":") > 1 or (not host.startswith("[") and text.count(":") > 1):
        return "too many colons in address"
    return "unexpected '[' in address" if "[" in text[1:] else "unexpected ']' in address"


def _parse_port(text: str) -> int:
    if not text:
        return 0
    if re.fullmatch(r"[+-]?[0-9]+", text):
        if 0 <= (number := int(text[:30])) <= PORT_MAX:
            return number
        raise BadAddress(f"address {text}: invalid port")
    try:
        return socket.getservbyname(text, "tcp")
    except OSError, ValueError:
        raise BadAddress(f"lookup tcp/{text}: unknown port") from None
