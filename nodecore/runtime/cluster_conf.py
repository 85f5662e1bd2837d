"""The parser for member lists in Nacos' `cluster.conf` format (R16).

A list has one `ip[:port]` per line, or several separated by commas. IPv6 addresses are in brackets, `#`
starts a comment, and the default port is 8848.

nodecore extends the format with dial addresses, so that a running node learns which proxies lead to a new
member. In `ip:port=ip:port`, the second address is where *this* node connects to the member. In
`ip:port=ip:port=ip:port`, the third is where it connects to the member's Raft port.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import lru_cache

from cutheal.nodecore.config import parse_address
from cutheal.nodecore.core.model import records
from cutheal.outcomes.errors import CuthealError

DEFAULT_PORT = 8848

_SERVER_PREFIX = re.compile(r"server\.\d+\s*=\s*", re.IGNORECASE)
"""The prefix that other systems put before each member, as in `server.1=10.0.0.1:8848`. It is ignored."""


class LookupFailed(CuthealError):
    """The member list could not be fetched or parsed. The one-line message names its source."""


@dataclass(frozen=True, slots=True)
class MemberList:
    """The members of a cluster: at least one `ip:port`, without duplicates."""

    addresses: tuple[str, ...]
    dial: Mapping[str, str] = field(default_factory=dict)
    """The address to connect to, for members that are not reached at their advertised address."""
    raft_dial: Mapping[str, str] = field(default_factory=dict, compare=False)
    """The same for Raft connections, as far as the list specifies them."""


@lru_cache(maxsize=1)  # Polling nearly always finds the same text, and validating each address is slow.
def parse_members(text: str, source: str, default_dial: tuple[tuple[str, str], ...] = ()) -> MemberList:
    """Parse a cluster.conf.

    Args:
        text: The content of the file.
        source: Where the text comes from, for error messages.
        default_dial: Configured dial addresses. Those in the text override them.

    Raises:
        LookupFailed: The list is empty, or contains something that is not an address.
    """
    addresses: dict[str, None] = {}  # This is an ordered set.
    dial = dict(default_dial)
    raft_dial: dict[str, str] = {}
    for line_number, line in enumerate(text.splitlines(), start=1):
        without_comment = line.partition("#")[0]
        for entry in records.split_commas(without_comment):
            address, *dial_addresses = _parse_entry(entry, f"{source}, line {line_number}")
            addresses[address] = None
            if len(dial_addresses) >= 1:
                dial[address] = dial_addresses[0]
            if len(dial_addresses) == 2:
                raft_dial[address] = dial_addresses[1]
    if not addresses:
        raise LookupFailed(f"{source}: the list has no members; write one ip[:port] per line")
    return MemberList(tuple(addresses), dial, raft_dial)


def _parse_entry(entry: str, source: str) -> list[str]:
    """Return a member's address, followed by its dial address and Raft dial address if it has them."""
    parts = _SERVER_PREFIX.sub("", entry).split("=")
    addresses = [address for part in parts if (address := parse_address(part.strip(), DEFAULT_PORT))]
    if len(addresses) < len(parts) or len(addresses) > 3:
        expected = "ip[:port], ip:port=ip:port or ip:port=ip:port=ip:port"
        raise LookupFailed(f"{source}: expected {expected}, got {entry[:80]!r}")
    return addresses
