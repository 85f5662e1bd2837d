"""A node's configuration, as immutable values. `settings` reads them from files and the command line.

Durations are in scaled seconds, as protocol.md gives them. `Timings.scaled` converts them to wall-clock
seconds. Field names are also configuration keys, so they must not change.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, fields, replace
from enum import StrEnum
from ipaddress import IPv4Address, IPv6Address

TIME_SCALE_MIN = 0.02
"""The smallest time scale. Below it, scheduling delays alone make live instances expire."""

RAFT_FLOORS_REAL_S: Mapping[str, float] = {
    "raft_append_s": 0.04,
    "raft_election_min_s": 0.15,
    "raft_election_max_s": 0.3,
    "raft_connection_s": 0.6,
    "raft_retry_s": 0.1,
    "raft_fallback_s": 0.3,
    "raft_request_timeout_s": 1.0,
}
"""The minimum of each Raft timing, in wall-clock seconds.

Below these values, scheduling delays alone cause leader changes. The request timeout is longer than an
election.
"""

_ADDRESS = re.compile(r"(\[[^\[\]]+\]|[A-Za-z0-9_][A-Za-z0-9_.-]*)(?::([0-9]{1,5}))?")
_LOOKS_NUMERIC = re.compile(r"[0-9.]+")


def parse_address(text: str, default_port: int | None = None) -> str | None:
    """Return an address in its canonical form, `host:port` or `[ipv6]:port`, or None if it is invalid.

    Args:
        text: A host name, an IPv4 address or a bracketed IPv6 address, optionally followed by a port.
        default_port: The port to use if `text` has none. If this is None, `text` must have a port.
    """
    parts = _ADDRESS.fullmatch(text)
    if parts is None:
        return None
    host, port = parts[1], int(parts[2] or default_port or 0)
    try:
        if host.startswith("["):
            host = f"[{IPv6Address(host[1:-1])}]"
        elif _LOOKS_NUMERIC.fullmatch(host):
            IPv4Address(host)
    except ValueError:
        return None
    return f"{host}:{port}" if 0 < port < 65536 else None


def url_host(host: str) -> str:
    """Return a host as it is written before a port, which puts an IPv6 address in brackets."""
    return f"[{host}]" if ":" in host else host


class Profile(StrEnum):
    """Whether a node reproduces the known flaws of Nacos' protocol (`documented`) or fixes them."""

    DOCUMENTED = "documented"
    CORRECTED = "corrected"


class VerifyBy(StrEnum):
    """Whether members merge versioned lists, or pull the owner's list when its checksum differs (R13)."""

    VERSIONS = "versions"
    CHECKSUMS = "checksums"


@dataclass(frozen=True, slots=True, kw_only=True)
class Timings:
    """The durations of the protocol, in scaled seconds.

    Names that end in `_real_s` are wall-clock seconds.
    """

    report_s: float = 5.0
    """The interval between member reports."""
    report_timeout_s: float = 2.5
    lookup_file_s: float = 1.0
    """The interval between reads of the members file."""
    lookup_server_s: float = 5.0
    """The interval between requests to the address server."""
    lookup_server_timeout_s: float = 3.0
    sync_delay_s: float = 1.0
    """How long a change waits to be batched with others."""
    sync_retry_s: float = 5.0
    sync_timeout_s: float = 3.0
    verify_s: float = 5.0
    """The interval between Distro verifications."""
    verify_timeout_s: float = 3.0
    pull_timeout_s: float = 3.0
    load_timeout_s: float = 3.0
    load_retry_max_s: float = 30.0
    load_retry_first_real_s: float = 0.02
    forward_timeout_s: float = 2.0
    beat_s: float = 5.0
    """The interval between a client's heartbeats."""
    judge_s: float = 5.0
    """The interval between checks for heartbeat timeouts."""
    unhealthy_after_s: float = 15.0
    remove_after_s: float = 30.0
    list_cache_s: float = 3.0
    """How long a polling client may cache a list."""
    push_cache_s: float = 10.0
    """How long a subscriber may cache a list. Its subscription lapses after this time without a request."""
    push_delay_s: float = 0.1
    """The window in which changes to a service are combined into one push. Nacos uses 1 s.

    It is scaled like the other durations, so that it stays in proportion to the sync delay.
    """
    push_ack_timeout_s: float = 10.0
    raft_append_s: float = 0.8
    """The interval between the heartbeats of a Raft leader."""
    raft_election_min_s: float = 3.0
    """The election timeout is a random value between this and `raft_election_max_s`."""
    raft_election_max_s: float = 6.0
    raft_connection_s: float = 12.0
    """A connection is closed after this time without a message."""
    raft_retry_s: float = 2.0
    """The interval between connection attempts."""
    raft_fallback_s: float = 6.0
    """A leader steps down after this time without a response from a majority."""
    raft_request_timeout_s: float = 10.0
    """The timeout of a write or a linearizable read, including the search for a leader."""
    probe_timeout_s: float = 0.5
    """The timeout of one health check of a persistent instance (R19)."""
    probe_first_s: float = 2.0
    """The delay before the first health check, to which up to `probe_tcp_max_s` of jitter is added."""
    probe_tcp_min_s: float = 1.0
    probe_tcp_max_s: float = 5.0
    """The interval between checks stays within these bounds, and depends on how long the checks take."""
    probe_http_min_s: float = 0.5
    probe_http_max_s: float = 5.0
    probe_mysql_min_s: float = 2.0
    probe_mysql_max_s: float = 3.0
    health_period_s: float = 5.0
    """The interval at which the health of all persistent instances is resent to each member."""
    call_timeout_min_real_s: float = 0.3
    """The minimum timeout of a call, because scheduling delays do not shrink with the time scale."""

    def scaled(self, time_scale: float) -> Timings:
        """Return these timings in wall-clock seconds.

        Raft timings stay at or above `RAFT_FLOORS_REAL_S`, and other `*_timeout_s` values at or above
        `call_timeout_min_real_s`. The `*_real_s` values do not change.
        """
        values = {timing.name: self._scaled_field(timing.name, time_scale) for timing in fields(self)}
        return replace(self, **values)

    def _scaled_field(self, name: str, time_scale: float) -> float:
        value: float = getattr(self, name)
        if name.endswith("_real_s"):
            return value
        if name in RAFT_FLOORS_REAL_S:
            return max(value * time_scale, RAFT_FLOORS_REAL_S[name])
        if name.endswith("_timeout_s"):
            return max(value * time_scale, self.call_timeout_min_real_s)
        return value * time_scale


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """Limits on the node's queues, threads and message sizes."""

    sync_batch_keys_max: int = 1000
    """The keys per sync batch (`batchSyncKeyCount` in Nacos), which bounds the cost of a retry."""
    sync_batch_instances_max: int = 20_000
    """The instances per sync batch. This is about 8 MB, within `body_bytes_max`. A list is never split."""
    reports_failed_until_down: int = 4
    """The number of consecutive failed reports that make a member DOWN (R17)."""
    client_threads: int = 16
    """At most half of these threads wait for forwards, so that slow links cannot block all of them."""
    peer_threads: int = 16
    """Enough for two lanes from each of seven peers, plus forwards, without queuing."""
    connections_max: int = 1000
    """The total for both ports, 80% of it for clients. Tests open dozens, and benchmarks hundreds."""
    body_bytes_max: int = 32 * 1024 * 1024
    """Enough for 80,000 instances, or the checksums of 250,000 services. The waitress default is 1 GiB."""
    channel_idle_real_s: int = 60
    """The idle timeout of a connection. It exceeds the heartbeat interval at a time scale of 1."""
    subscribers_max: int = 10_000
    """A subscription needs less than 1 kB. Clients beyond the limit have to poll."""
    cp_waiting_max: int = 16
    """The requests that may wait for CP. A node with CP has this many extra threads for them."""
    raft_command_bytes_max: int = 256 * 1024
    """The size of one Raft command. Every member keeps its log in memory until compaction."""
    raft_waiting_max: int = 10_000
    """The requests that may wait for the leader or a majority. Further ones are refused immediately."""
    raft_compact_entries: int = 5000
    """The length at which the log is compacted into a snapshot."""
    probe_ids_max: int = 1024
    """The link probes to remember. Verifying the links of 20 nodes sends 760 at once."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeConfig:
    """All settings of `python -m cutheal.nodecore`. Addresses are `ip:port` strings.

    Example:
        NodeConfig(name="s1", members=("127.0.0.1:8848", "127.0.0.1:8858"))
    """

    name: str
    host: str = "127.0.0.1"
    client_port: int = 8848
    peer_port: int = 0
    """0 selects a free port, which the node prints when it is ready."""
    address: str = ""
    """The advertised address, by which all members know this node. The default is `host:client_port`."""
    members: tuple[str, ...] = ()
    """All members, including this node. Without any source of members, the node runs standalone."""
    members_file: str | None = None
    """A cluster.conf file with one `ip[:port]` per line and `#` comments, reloaded when it changes (R16)."""
    address_server: str | None = None
    """The URL of an HTTP server that is polled for a cluster.conf (R16)."""
    dial: tuple[tuple[str, str], ...] = ()
    """Maps a member's advertised address to the address of a proxy for its peer port."""
    raft_port: int | None = None
    """The port on `host` for Raft. 0 selects a free port, and None runs the node without CP."""
    raft_dial: tuple[tuple[str, str], ...] = ()
    """Maps a member's advertised address to its Raft address. The default is its port minus 1000."""
    raft_join: bool = False
    """Whether to join a running cluster, and start no election until its leader has added this node."""
    data_dir: str | None = None
    """The directory for Raft's journal and snapshot. With None, a restart loses them."""
    raft_sync: bool = True
    """Whether to sync writes to disk before acknowledging them, so that they survive a power loss."""
    probe_dial: tuple[tuple[str, str], ...] = ()
    """Maps an instance's `ip:port` to the address for its health checks. More can be added at run time."""
    time_scale: float = 1.0
    profile: Profile = Profile.CORRECTED
    """If the settings name no profile, `verify_by=checksums` selects `documented`, which it requires."""
    verify_by: VerifyBy = VerifyBy.VERSIONS
    """Two members exchange versions only if both are set to do so."""
    timings: Timings = field(default_factory=Timings)
    limits: Limits = field(default_factory=Limits)
    identity_header: str | None = None
    identity_value: str = ""
    log_level: str = "info"
