"""The messages between cluster members, and their answers.

A member is either a nodecore peer, which replicates versioned lists, or a Nacos server, which has no versions
and exchanges plain datums and checksums. A node with `verify_by=checksums` replicates as a Nacos server does,
so what Distro's modules say about Nacos servers applies to such a node too. `core.replica` explains what
"settled" means.

Class names appear in logs and metrics, and the field names of `VerifyDigest` and `DigestAnswer` are sent as
JSON, so renaming them changes the protocol.
"""

from enum import StrEnum

from msgspec import Struct

from cutheal.nodecore.core.model import answers, operations, records
from cutheal.nodecore.core.model.versioned_list import VersionedList


class Report(Struct, frozen=True):
    """POST /core/cluster/report: a liveness report with the sender's own member entry (R17)."""

    member: answers.Member


class SyncData(Struct, frozen=True):
    """PUT /distro/datum: a batch of changed datums, to or from a Nacos server (R11)."""

    data: tuple[records.Datum, ...]


class SyncDelete(Struct, frozen=True):
    """DELETE /distro/datum: a batch of deleted keys, to or from a Nacos server (R12)."""

    keys: tuple[str, ...]


ListsByKey = tuple[tuple[str, VersionedList], ...]
"""Pairs of a key and the sender's versioned list for that key."""


class SyncLists(Struct, frozen=True):
    """PUT /distro/datum between nodecore peers: lists that were changed or deleted (R11, R12)."""

    lists: ListsByKey


class Verify(Struct, frozen=True, kw_only=True):
    """PUT /distro/checksum: the checksums of the keys that the sender owns, and possibly its ring (R13)."""

    checksums: tuple[tuple[str, str], ...]
    ring: tuple[str, ...] | None


class VerifyDigest(Struct, frozen=True, kw_only=True):
    """PUT /distro/digest between nodecore peers: a summary of all of the sender's data (R13)."""

    listed: tuple[str, ...] = ()
    """The digest of the live instances in each bucket."""
    gone: tuple[str, ...] = ()
    """The digest of the tombstones in each bucket."""
    written: int = 0
    """The highest version number that the sender has seen."""
    settled: int = 0
    """The version number up to which all members are known to have every write."""
    members: tuple[str, ...] = ()
    """The members that `settled` refers to."""
    began: int = 0
    """The start time of the sender's process, which identifies its incarnation."""


class ListDigests(Struct, frozen=True):
    """PUT /distro/digest: the digest of each list in the buckets that differ."""

    digests: tuple[tuple[str, str], ...]


class Pull(Struct, frozen=True):
    """GET /distro/datum: a request for the datums of these keys."""

    keys: tuple[str, ...]


class PullLists(Struct, frozen=True):
    """GET /distro/datum between nodecore peers: a request for the versioned lists of these keys."""

    keys: tuple[str, ...]


class FetchSnapshot(Struct, frozen=True):
    """GET /distro/datums: a request for all of a member's data (R14)."""

    supports_versions: bool = True
    """Whether the sender wants versioned lists."""


class ServiceStatus(Struct, frozen=True, kw_only=True):
    """POST /service/status: the checksums of some services in one namespace (R15)."""

    namespace: str
    checksums: tuple[tuple[str, str], ...]
    """Pairs of a grouped name and a checksum. A Nacos server fetches the health if a checksum differs."""


class InstanceHealth(Struct, frozen=True):
    """PUT /health/instances between nodecore peers: the health of persistent instances, by key (R19).

    The sender includes only services that it is responsible for.
    """

    health: tuple[tuple[str, tuple[tuple[records.InstanceId, bool], ...]], ...]


class Forward(Struct, frozen=True):
    """A client's write, on its way to the responsible node (R10)."""

    operation: operations.InstanceWrite
    written: int = 0
    """The highest version number that the sender has seen.

    The client may have seen that version too, so its write must get a higher one.
    """


SyncMessage = SyncData | SyncDelete | SyncLists
VerifyMessage = Verify | VerifyDigest | ListDigests
FetchMessage = Pull | PullLists | FetchSnapshot
VersionedMessage = SyncLists | VerifyDigest | ListDigests | PullLists

PeerMessage = Report | SyncMessage | VerifyMessage | FetchMessage | ServiceStatus | InstanceHealth | Forward


class Accepted(Struct, frozen=True):
    """The peer has accepted the message."""


class ReportAnswer(Struct, frozen=True):
    """The peer is alive and has loaded its data."""

    known: bool = True
    """Whether the peer has the sender on its member list."""
    supports_versions: bool = False
    """False for a Nacos server, and for a node with `verify_by=checksums`."""
    ring: tuple[str, ...] | None = None
    """The members that the peer considers UP. Nacos servers do not send it."""


class DigestAnswer(Struct, frozen=True, omit_defaults=True):
    """The result of comparing a `VerifyDigest` with the peer's own data."""

    agrees: bool
    buckets: tuple[int, ...] = ()
    """The buckets that differ, for which the peer wants `ListDigests`."""
    began: int = 0
    """The start time of the peer's process, which identifies its incarnation."""
    is_behind: bool = False
    """Whether the others have settled without the sender, which must then merge the peer's snapshot first."""


class NotLoadedAnswer(Struct, frozen=True):
    """`{"loaded": false}`: the peer is alive, but cannot send or accept data yet (R14)."""

    unloaded: tuple[str, ...] | None = None
    """The members that have just given the peer the same answer.

    It is None if the peer's next report must not be taken to mean "loaded, and supports versions".
    """


class DataAnswer(Struct, frozen=True):
    """The answer to `Pull`."""

    data: tuple[records.Datum, ...]


class ListsAnswer(Struct, frozen=True):
    """The answer to `PullLists`."""

    lists: ListsByKey


class SnapshotAnswer(Struct, frozen=True):
    """The answer to `FetchSnapshot`, with all of the peer's data."""

    data: tuple[records.Datum, ...]
    merges_owed: tuple[str, ...] = ()
    """The members whose snapshots the peer itself still has to merge (R14)."""
    lists: ListsByKey | None = None
    """The versioned lists, or None to or from a Nacos server.

    `settled` and `written` go with them, and mean the same as in `VerifyDigest`.
    """
    settled: int = 0
    written: int = 0


class ForwardAnswer(Struct, frozen=True):
    """The responsible node's answer to a forwarded write."""

    answer: answers.Answer
    written: int = 0
    """The highest version number on that node. The client's next write must get a higher one."""


FetchAnswer = DataAnswer | ListsAnswer | SnapshotAnswer
Rejection = NotLoadedAnswer | answers.RefusedAnswer
"""An answer with an HTTP error status, such as 403, 404 or 5xx."""

PeerAnswer = Accepted | ReportAnswer | DigestAnswer | FetchAnswer | ForwardAnswer | Rejection


class CallFailure(StrEnum):
    """The reason why a call got no answer."""

    REFUSED = "refused"
    """The connection was refused, so no process listens at the address."""
    CLOSED = "closed"
    """The connection was closed before any byte of a response arrived."""
    RESET = "reset"
    TIMEOUT = "timeout"
    GARBLED = "garbled"
    """The response was truncated or malformed."""
