"""The sources of the member list (R16): a cluster.conf file, an address server, or the configuration.

They correspond to the `MemberLookup` implementations of Nacos.
"""

import time
from contextlib import suppress
from enum import StrEnum
from pathlib import Path
from urllib.parse import urlsplit

import msgspec

from cutheal.files.text_files import UnreadableFile, read_text, text_of
from cutheal.nodecore.config import NodeConfig
from cutheal.nodecore.core.model.messages import CallFailure
from cutheal.nodecore.runtime.cluster_conf import LookupFailed, MemberList, parse_members
from cutheal.nodecore.runtime.peer_connection import PeerConnection
from cutheal.nodecore.runtime.wire.http_messages import HttpRequest

MEMBERS_MAX_MIB = 4
"""The size limit of a member list, from a file or from an address server."""

STARTUP_ATTEMPTS = 5
"""How often a starting node tries the address server, like Nacos' `nacos.core.address-server.retry`."""

_MTIME_SETTLE_S = 1.0
"""For this long after a change, a file is always reread: two writes in one clock tick have the same mtime."""

_ADDRESS_SERVER_HEADERS = {"User-Agent": "Nacos-Server:1.4.2", "Accept-Encoding": "identity"}


class LookupKind(StrEnum):
    """The kind of source that a node gets its member list from."""

    FILE = "file"
    ADDRESS_SERVER = "address-server"
    CONFIGURATION = "configuration"
    STANDALONE = "standalone"


class MemberLookup(msgspec.Struct):
    """A source of the member list that can be polled. This base class serves a fixed list."""

    kind: LookupKind
    _default_dial: tuple[tuple[str, str], ...]
    """The configured dial addresses. Those in the list override them."""
    location: str = ""
    """The path or URL. It is empty for a fixed list."""
    poll_interval_s: float | None = None
    """Wall-clock seconds between polls, or None if the list never changes."""
    text: str = ""
    """The fixed list, or the cached content of the file."""

    @property
    def description(self) -> str:
        """The name of this source in error messages."""
        if self.kind is LookupKind.FILE:
            return f"members file {self.location}"
        return f"address server {self.location}"

    def fetch(self) -> str:
        """Return the current text of the list.

        Raises:
            LookupFailed: The source is unavailable.
        """
        return self.text

    def parse(self, text: str) -> MemberList:
        """Parse a text that `fetch` returned.

        Raises:
            LookupFailed: The list is empty, or contains something that is not an address.
        """
        return parse_members(text, self.description, self._default_dial)

    def abort(self) -> None:
        """Make a `fetch` that is blocked in another thread fail, and every later one too."""


class MembersFile(MemberLookup):
    """A cluster.conf file, which is reread only when it may have changed.

    Polling an unchanged file costs one system call. That matters because each call releases the GIL.
    """

    _signature: tuple[int, int, int] | None = None
    """The inode, size and mtime of the file when it was last read."""
    _signature_seen_s: float = 0.0
    """The CLOCK_MONOTONIC time at which that signature was first seen."""

    def fetch(self) -> str:
        """Return the content of the file."""
        path = Path(self.location)
        try:
            stat = path.stat()
            signature = (stat.st_ino, stat.st_size, stat.st_mtime_ns)
            has_changed = signature != self._signature
            if has_changed or time.monotonic() - self._signature_seen_s < _MTIME_SETTLE_S:
                self.text = read_text(path, max_mib=MEMBERS_MAX_MIB)
            if has_changed:
                self._signature = signature
                self._signature_seen_s = time.monotonic()
        except OSError as error:
            raise LookupFailed(f"{self.description}: {error.strerror}") from error
        except UnreadableFile as error:
            raise LookupFailed(f"members file {error}") from error
        return self.text


class AddressServer(MemberLookup, kw_only=True):
    """An HTTP server that serves a cluster.conf. Only a complete 200 counts; redirects are not followed."""

    connection: PeerConnection
    timeout_s: float

    def fetch(self) -> str:
        """Send one GET request and return the body of the response."""
        url = urlsplit(self.location)
        target = url.path or "/"
        if url.query:
            target += f"?{url.query}"
        response = self.connection.call(HttpRequest(method="GET", target=target), "lookup", self.timeout_s)
        self.connection.close()
        if isinstance(response, CallFailure):
            raise LookupFailed(f"{self.description}: no response: {response}")
        if response.status != 200:
            raise LookupFailed(f"{self.description}: expected status 200 and a list, got {response.status}")
        try:
            return text_of(response.body, self.location, max_mib=MEMBERS_MAX_MIB)
        except UnreadableFile as error:
            raise LookupFailed(f"address server {error}") from error

    def abort(self) -> None:
        """Make the request in flight fail immediately."""
        self.connection.abort()


def create_lookup(config: NodeConfig) -> MemberLookup:
    """Return the lookup that the configuration selects."""
    timings = config.timings.scaled(config.time_scale)
    if config.members_file is not None:
        return MembersFile(LookupKind.FILE, config.dial, config.members_file, timings.lookup_file_s)
    if url := config.address_server:
        return AddressServer(
            LookupKind.ADDRESS_SERVER,
            config.dial,
            location=url,
            poll_interval_s=timings.lookup_server_s,
            connection=PeerConnection(urlsplit(url).netloc, _ADDRESS_SERVER_HEADERS),
            timeout_s=timings.lookup_server_timeout_s,
        )
    kind = LookupKind.CONFIGURATION if config.members else LookupKind.STANDALONE
    return MemberLookup(kind, config.dial, text=",".join(config.members) or config.address)


def fetch_initial_members(lookup: MemberLookup) -> MemberList:
    """Return the list that a node starts with. An address server gets `STARTUP_ATTEMPTS` attempts.

    Raises:
        LookupFailed: No list is available, so the node cannot start.
    """
    retries = STARTUP_ATTEMPTS - 1 if lookup.kind is LookupKind.ADDRESS_SERVER else 0
    for _ in range(retries):
        with suppress(LookupFailed):
            return lookup.parse(lookup.fetch())
    return lookup.parse(lookup.fetch())
