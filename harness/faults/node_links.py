"""A link is the set of connections that one endpoint opens to another, through a proxy of its own.

A link's name is unique within its cluster, and is safe to use in a URL path.
"""

import re
from dataclasses import dataclass, field
from enum import StrEnum
from functools import lru_cache

from msgspec import Struct

SAFE_NAME = re.compile(r"[A-Za-z0-9_.-]+")
"""Toxiproxy does not unescape names in URL paths, so other characters could address the wrong proxy."""


class Channel(StrEnum):
    """The kind of traffic that a link carries."""

    PEER = "peer"
    """Requests between nodes."""
    RAFT = "raft"
    """Raft messages between nodes."""
    CLIENT = "client"
    """A client's requests to a node."""
    PROBE = "probe"
    """A node's health checks of a service instance."""
    PORT = "port"
    """Traffic between nodes to an additional, named port."""
    PUSH = "push"
    """A node's UDP pushes to a client. The datagram relay carries these, not the proxy backend."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    """The connections that `source` opens to `target`.

    Args:
        source: The node or agent that connects.
        target: The node that listens.
        channel: The kind of traffic.
        listen: The proxy's address, "127.0.0.1:PORT", to which the source connects.
        upstream: The address on which the target listens.
        probe_report_address: The address at which the target reports the probes that reached it.
            The default is `upstream`.
        port: The name of the target's port, if its program has several.
        sometimes_closed: Whether the target listens on that port only some of the time.
        table: The table of the connectivity matrix in which the link is shown.
        name: The link's name, such as `peer-s1-s2`, or `port-gossip-s1-s2` for a named port.

    Raises:
        ValueError: A name is not safe in a URL path, or the source and the target are the same.
    """

    source: str
    target: str
    channel: Channel
    listen: str
    upstream: str
    probe_report_address: str = field(default="", compare=False)
    port: str = ""
    sometimes_closed: bool = field(default=False, compare=False)
    table: str = field(init=False, repr=False, compare=False)
    name: str = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        names = [self.source, self.target]
        if self.port:
            names.append(self.port)
        for name in names:
            if not SAFE_NAME.fullmatch(name):
                raise ValueError(f"invalid name {name!r}: use only letters, digits, '_', '.' and '-'")
        if self.source == self.target:
            raise ValueError(f"{self.source!r} needs no link to itself")
        object.__setattr__(self, "probe_report_address", self.probe_report_address or self.upstream)
        object.__setattr__(self, "table", f"{self.channel}-{self.port}" if self.port else self.channel)
        object.__setattr__(self, "name", f"{self.table}-{self.source}-{self.target}")


class Target(Struct, frozen=True):
    """An address on which an endpoint listens, and the control proxy that leads to it."""

    endpoint: str
    channel: Channel
    upstream: str
    control: str
    port: str = ""
    """The name of the port, if it has one."""


def address_text(host: str, port: int | str) -> str:
    """Format an address as "127.0.0.1:PORT" or "[::1]:PORT"."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


@lru_cache(1024)
def socket_address(address: str) -> tuple[str, int]:
    """Split "127.0.0.1:PORT" or "[::1]:PORT" into host and port."""
    host, _, port = address.rpartition(":")
    if not host or not port.isdigit():
        raise ValueError(f"expected an address such as '127.0.0.1:PORT', got {address!r}")
    return host.strip("[]"), int(port)
