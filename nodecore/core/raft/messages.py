"""What stands on the log of Raft, what members say about it, and what goes in and comes out.

Members speak one way: nothing waits for an answer, so whatever is lost, late or comes twice does no harm.
"""

from msgspec import Struct

from cutheal.nodecore.core.model.events import Tick
from cutheal.nodecore.errors import NodeError


class LogEntry(Struct, frozen=True, array_like=True):
    """One place on the log: what a client asked for, or who the members are from here on."""

    index: int
    term: int
    command: str = ""
    asker: str = ""
    """The process that was asked; it knows its request again by `number`."""
    number: int = 0
    members: tuple[str, ...] = ()
    """Not empty: the members' advertised addresses, sorted."""


class Snapshot(Struct, frozen=True):
    """What the log came to up to its entry `index`, which has this `term`."""

    index: int = 0
    term: int = 0
    members: tuple[str, ...] = ()
    state: bytes = b""


class Promises(Struct, frozen=True):
    """What a member must not forget (section 3.4)."""

    term: int = 0
    voted_for: str | None = None


class KeptState(Struct, frozen=True, kw_only=True):
    """What a member finds on its disk when it starts."""

    promises: Promises = Promises()
    snapshot: Snapshot = Snapshot()
    entries: tuple[LogEntry, ...] = ()
    commit_index: int = 0
    """So far the log was known to be committed, at least."""


# ---- between members --------------------------------------------------------------------------------


class Append(Struct, frozen=True, tag=True, array_like=True):
    """A leader's entries, behind one that the follower should have; without any it is a heartbeat."""

    term: int
    previous_index: int
    previous_term: int
    entries: tuple[LogEntry, ...]
    commit_index: int
    round: int
    """Counts up; who answers to it still took the sender for its leader after that round began."""


class Appended(Struct, frozen=True, tag=True, array_like=True):
    """The follower's log is the leader's up to `index`, or else (`is_same` false) may be so there."""

    term: int
    index: int
    is_same: bool
    round: int


class Committed(Struct, frozen=True, tag=True, array_like=True):
    """The log is committed up to here; asks for no answer."""

    term: int
    index: int


class SnapshotPart(Struct, frozen=True, tag=True, array_like=True):
    """A part of a snapshot for whom the log no longer reaches; an empty one asks how much has come."""

    term: int
    snapshot: Snapshot
    """Its `state` is the part."""
    begin: int
    size: int
    """Of the whole state."""


class PartTaken(Struct, frozen=True, tag=True, array_like=True):
    """The answer to a part that ended at `end`: so many bytes have come without a gap."""

    term: int
    index: int
    end: int
    has: int
    size: int


class AskVote(Struct, frozen=True, tag=True, array_like=True):
    """A candidate asks for a vote, or on trial whether it would get one (section 9.6)."""

    term: int
    last_index: int
    last_term: int
    is_trial: bool
    is_ordered: bool
    """The leader itself wants to be replaced."""


class Vote(Struct, frozen=True, tag=True, array_like=True):
    """Yes; nobody says no."""

    term: int
    is_trial: bool


class Outdated(Struct, frozen=True, tag=True, array_like=True):
    """The term of what was said is over."""

    term: int


class StandNow(Struct, frozen=True, tag=True, array_like=True):
    """The leader hands over to this member (section 3.10)."""

    term: int


class Propose(Struct, frozen=True, tag=True, array_like=True):
    """Commands for the leader of this term from the clients of another member, by number."""

    term: int
    asker: str
    turn: int
    """Counts up; the leader takes none twice."""
    commands: tuple[tuple[int, str], ...]


class NotTaken(Struct, frozen=True, tag=True, array_like=True):
    """These commands stand in no log, and never will."""

    asker: str
    turn: int
    is_full: bool
    """The leader's disk has no room for them."""


class AskIndex(Struct, frozen=True, tag=True, array_like=True):
    """How far has a member to be to answer the reads that its clients asked up to this number?"""

    term: int
    asker: str
    number: int


class TellIndex(Struct, frozen=True, tag=True, array_like=True):
    """The answer, confirmed by a majority; it holds for ever."""

    asker: str
    number: int
    index: int


Replicating = Append | Appended | Committed | SnapshotPart | PartTaken
Electing = AskVote | Vote | Outdated | StandNow
HandingOn = Propose | NotTaken | AskIndex | TellIndex
"""What clients ask of a member goes to its leader."""

RaftMessage = Replicating | Electing | HandingOn

# ---- events -----------------------------------------------------------------------------------------


class Heard(Struct, frozen=True):
    """A member said this."""

    source: str
    message: RaftMessage


class ClientsAsked(Struct, frozen=True, kw_only=True):
    """Clients ask this node: commands and reads, each with a number greater than all before."""

    writes: tuple[tuple[int, str], ...] = ()
    reads: tuple[int, ...] = ()


class MembersWanted(Struct, frozen=True):
    """These are to be the members; whoever leads changes them, one after another."""

    addresses: tuple[str, ...]


class HandOver(Struct, frozen=True):
    """An operator wants another leader; exactly one Ordered with this number follows."""

    number: int
    target: str
    """"": any that has the whole log."""


class SnapshotWanted(Struct, frozen=True):
    """An operator wants the log compacted now."""


class SnapshotTaken(Struct, frozen=True):
    """The disk has the snapshot for which a TakeSnapshot asked."""

    snapshot: Snapshot


class DiskChanged(Struct, frozen=True):
    """The disk has room for commands again, or has none left."""

    is_full: bool


Operating = MembersWanted | HandOver | SnapshotWanted
"""What operators and the list of members ask for."""

RaftEvent = Heard | ClientsAsked | Operating | SnapshotTaken | DiskChanged | Tick

# ---- effects, to be done in their order; one that fails ends this member as a kill would ------------


class KeepPromises(Struct, frozen=True):
    """Have the disk hold these before anything that follows."""

    promises: Promises


class KeepEntries(Struct, frozen=True):
    """Have the disk's log go on with these behind `after`; what stood there is gone."""

    after: int
    entries: tuple[LogEntry, ...]


class KeepSnapshot(Struct, frozen=True):
    """Have the disk hold this in the place of its snapshot."""

    snapshot: Snapshot


class Discard(Struct, frozen=True):
    """The disk may forget the entries up to this one, for its snapshot has them."""

    index: int


class Send(Struct, frozen=True):
    """Say this to a member, if it can be reached now."""

    target: str
    message: RaftMessage


class Apply(Struct, frozen=True):
    """Apply the command of an entry; whoever of this node asked for it is answered with what came of it."""

    entry: LogEntry


class Restore(Struct, frozen=True):
    """Replace all that was applied by a snapshot's state."""

    snapshot: Snapshot


class Serve(Struct, frozen=True):
    """Answer this read from what is applied now."""

    number: int


class Fail(Struct, frozen=True):
    """Tell who asked that there is no answer; the error says whether it may be done all the same."""

    number: int
    error: NodeError


class TakeSnapshot(Struct, frozen=True):
    """Make a snapshot of what is applied now, its `state` alone is missing; a SnapshotTaken may follow."""

    snapshot: Snapshot


class Ordered(Struct, frozen=True):
    """What became of an operator's order; "" when it is under way."""

    number: int
    problem: str


Keeping = KeepPromises | KeepEntries | KeepSnapshot | Discard
"""The effects that are for the disk."""

RaftEffect = Keeping | Send | Apply | Restore | Serve | Fail | TakeSnapshot | Ordered
