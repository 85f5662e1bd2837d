"""What nodes say to each other: every peer message, its answer, and why there may be none."""

from enum import StrEnum

from msgspec import Struct

from cutheal.nodecore.core.model import answers, operations, records


class Report(Struct, frozen=True):
    """Member report (R17): POST /core/cluster/report with the sender's own member entry."""

    member: answers.Member


class SyncData(Struct, frozen=True):
    """PUT /distro/datum: a batch of current datums, for and from foreign members (R11)."""

    data: tuple[records.Datum, ...]


class SyncDelete(Struct, frozen=True):
    """DELETE /distro/datum: keys that were deleted, for and from foreign members (R12)."""

    keys: tuple[str, ...]


Lists = tuple[tuple[str, records.VersionedList], ...]
"""By key, all that the sender knows of these lists."""


class SyncLists(Struct, frozen=True):
    """PUT /distro/datum between our own nodes: lists that were written to, or deleted (R11, R12)."""

    lists: Lists


class Verify(Struct, frozen=True, kw_only=True):
    """PUT /distro/checksum: `(key, md5)` of all the sender owns, and its ring if it names one (R13)."""

    checksums: tuple[tuple[str, str], ...]
    ring: tuple[str, ...] | None


class VerifyDigest(Struct, frozen=True, kw_only=True):
    """PUT /distro/digest: all that the sender holds, between our own nodes (R13)."""

    listed: tuple[str, ...] = ()
    """By bucket, the digest of what it lists."""
    gone: tuple[str, ...] = ()
    """By bucket, the digest of what it knows to be removed."""
    written: int = 0
    """The greatest number of a version that it has seen."""
    settled: int = 0
    """All members hold what was written up to this number."""
    members: tuple[str, ...] = ()
    """Who "all members" are to the sender; () from an older release."""
    began: int = 0
    """Tells the process that sends it from those before it at the same address; 0 from an older release."""


class ListDigests(Struct, frozen=True):
    """PUT /distro/digest: the digest of each list in the buckets that differ."""

    digests: tuple[tuple[str, str], ...]


class Pull(Struct, frozen=True):
    """GET /distro/datum: the datums of these keys."""

    keys: tuple[str, ...]


class PullLists(Struct, frozen=True):
    """GET /distro/datum between our own nodes: all that the member knows of these lists."""

    keys: tuple[str, ...]


class FetchSnapshot(Struct, frozen=True):
    """GET /distro/datums: everything (R14)."""


class ServiceStatus(Struct, frozen=True, kw_only=True):
    """POST /service/status: services of one namespace whose health the sender tells (R15)."""

    namespace: str
    checksums: tuple[tuple[str, str], ...]
    """Grouped name and a checksum; one that differs makes a foreign receiver ask for the health."""


class InstanceHealth(Struct, frozen=True):
    """PUT /health/instances: of persistent instances that the sender is responsible for (R19).

    Between our own nodes; by key, each instance of the list and whether it is healthy.
    """

    health: tuple[tuple[str, tuple[tuple[records.InstanceId, bool], ...]], ...]


class Forward(Struct, frozen=True):
    """A client's write for the responsible node (R10)."""

    operation: operations.InstanceWrite
    written: int = 0
    """The greatest number that the sender has seen: its client may have, too, and writes after that."""


Syncing = SyncData | SyncDelete | SyncLists
Comparing = Verify | VerifyDigest | ListDigests
Fetching = Pull | PullLists | FetchSnapshot

PeerMessage = Report | Syncing | Comparing | Fetching | ServiceStatus | InstanceHealth | Forward


class Accepted(Struct, frozen=True):
    """The peer took it."""


class ReportAnswer(Struct, frozen=True):
    """The peer lives, and has loaded; `known` False when it does not list the sender as a member.

    `takes_versions`: it is one of our own nodes, which replicate versioned lists; no foreign one says so.
    `ring`: the members that are UP in its view; None from a foreign one.
    """

    known: bool = True
    takes_versions: bool = False
    ring: tuple[str, ...] | None = None


class DigestAnswer(Struct, frozen=True, omit_defaults=True):
    """Whether the peer holds the same, and if not, in which buckets it wants to know more."""

    agrees: bool
    buckets: tuple[int, ...] = ()
    began: int = 0
    """Of the process that answers."""
    is_behind: bool = False
    """All members but the asker have settled more: it has to merge the peer's data before it is heard."""


class NotLoadedAnswer(Struct, frozen=True):
    """`{"loaded": false}`: the peer lives but has no data to give or take yet (R14).

    `unloaded`: members that have just told it the same; None from a node that reports before it has loaded.
    """

    unloaded: tuple[str, ...] | None = None


class DataAnswer(Struct, frozen=True):
    """The answer to a Pull."""

    data: tuple[records.Datum, ...]


class ListsAnswer(Struct, frozen=True):
    """The answer to PullLists."""

    lists: Lists


class SnapshotAnswer(Struct, frozen=True):
    """The answer to a FetchSnapshot; `merges_owed`: foreign members whose data the sender has to merge (R14).

    One of our own nodes says in `lists` all that it knows, up to which number that is `settled`, and in
    `written` the greatest number that it has seen; for and from a foreign one `lists` is None.
    """

    data: tuple[records.Datum, ...]
    merges_owed: tuple[str, ...] = ()
    lists: Lists | None = None
    settled: int = 0
    written: int = 0


class ForwardAnswer(Struct, frozen=True):
    """What the responsible node answered to the client."""

    answer: answers.Answer
    written: int = 0
    """The greatest number that it has seen or given: what the client writes next comes after that."""


Fetched = DataAnswer | ListsAnswer | SnapshotAnswer
Declined = NotLoadedAnswer | answers.RefusedAnswer
"""`Refused` here: the peer answered with an error status (403, 404, 501, 5xx ...)."""

PeerAnswer = Accepted | ReportAnswer | DigestAnswer | Fetched | ForwardAnswer | Declined


class CallFailure(StrEnum):
    """Why a call brought no answer at all."""

    REFUSED = "refused"
    """The connection was refused: no process listens there."""
    CLOSED = "closed"
    """The connection was closed without a byte of an answer."""
    RESET = "reset"
    TIMEOUT = "timeout"
    GARBLED = "garbled"
    """An answer that is not whole or not what was asked for (cut inside the headers, wrong JSON)."""
