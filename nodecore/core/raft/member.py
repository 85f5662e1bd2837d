"""One member of Raft as a pure state machine, driven like a `Node`: events in, effects out.

Sections are those of Ongaro's dissertation, "Consensus: Bridging Theory and Practice". No threads, sockets,
files or clock; what is drawn is given. Invariants: a leader counts only answers of its own term; an entry
gives way only to one of another term; nothing is committed that was not compared with the leader's log;
whatever a member says rests on what its disk has.
"""

from collections.abc import Callable, Iterable

from msgspec import Struct
from msgspec.structs import replace

from cutheal.nodecore.config import Limits, Timings
from cutheal.nodecore.core.agenda import earliest
from cutheal.nodecore.core.model.events import Tick
from cutheal.nodecore.core.raft import messages
from cutheal.nodecore.core.raft.log import RaftLog
from cutheal.nodecore.core.raft.requests import BATCH_LENGTH_MAX, Requests
from cutheal.nodecore.core.raft.status import RaftRole

PART_BYTES = 256 * 1024
"""Of a snapshot, in one message."""
NEARLY = 100
"""So many entries a newcomer may be behind when it becomes a member."""


class MemberProgress(Struct):
    """How far another member has the log, as its leader knows it."""

    heard_at: float
    next_index: int
    """What it is sent next."""
    match: int = 0
    """So far its log is the leader's."""
    is_probed: bool = True
    """It is sent one entry at a time until it takes one: where its log begins to differ is not known."""
    round: int = 0
    """The last round that it has answered to."""
    sent: int = 0
    """So many bytes of a snapshot."""


class Reign(Struct, frozen=True):
    """What a member knows because it leads, or led, in a term."""

    term: int = 0
    first_index: int = 0
    """Its first entry: with that all earlier ones are committed (section 3.6.2)."""
    progress: dict[str, MemberProgress] = {}
    """Of all other members, and of those that are to come."""
    turns: dict[str, int] = {}
    """By who asks, the last turn of commands that was taken or refused."""
    reads: list[tuple[str, messages.AskIndex, int, int]] = []
    """Who asks how far the log is, what was the answer then, and the round by which it is confirmed."""


class Raft:
    """One member.

    Args:
        own: its advertised address.
        kept: what its disk has.
        members: those of the configuration, for a disk that knows none; () for who joins a running cluster.
        timings: in real seconds.
        limits: `raft_compact_entries` is used.
        draw: returns a number between two others, by chance.
        asker: a name that no other process has or had.

    The driver sends one Tick to start it, and then one whenever `next_deadline()` is due.
    """

    def __init__(
        self,
        own: str,
        kept: messages.KeptState,
        members: Iterable[str],
        timings: Timings,
        limits: Limits,
        draw: Callable[[float, float], float],
        asker: str,
    ) -> None:
        self.own = own
        self.asker = asker
        self.role = RaftRole.FOLLOWER
        self.leader: str | None = None
        self.promises = kept.promises
        first = kept.snapshot.members or tuple(sorted(members))
        self.log = RaftLog(replace(kept.snapshot, members=first), kept.entries)
        self.commit_index = self.applied_index = 0
        self._applied_term = 0
        self._known_committed = kept.commit_index
        self._said_members = self.log.members_at(self.log.last_index)
        self._timings = timings
        self._compact_entries = limits.raft_compact_entries
        self._draw = draw
        self._requests = Requests(own, asker, timings.raft_request_timeout_s, timings.raft_append_s)
        self._out: list[messages.RaftEffect] = []
        self._is_started = False
        self._due: float | None = None
        """When a leader speaks, or another member stands for election."""
        self._heard_at = 0.0
        """When a leader was last heard."""
        self._matched = 0
        """So far this log was compared with that of the leader of this term."""
        self._taking = (messages.Snapshot(), bytearray())
        self._votes: dict[str, None] = {}
        self._is_on_trial = False
        self._reign = Reign()
        self._round = 0
        self._told = (0, 0)
        """The last entry, and the commit index, that all others were sent."""
        self._wanted: tuple[str, ...] | None = None
        self._snapshot_tried = 0
        self.is_full = False
        """Whether the disk has no room for commands."""

    @property
    def term(self) -> int:
        """The latest term that this member knows of."""
        return self.promises.term

    @property
    def members(self) -> tuple[str, ...]:
        """All members, this one included where it is one; what the log says last counts at once."""
        return self._said_members.members

    def handle(self, event: messages.RaftEvent, now: float) -> list[messages.RaftEffect]:
        """Take an event that happened at `now`; return what is to be done about it, in order."""
        promised, members = self.promises, self.members
        if not self._is_started:
            self._start(now)
        self._take(event, now)
        self._advance(now)
        effects, self._out = self._out, []
        if self.promises != promised:
            effects.append(messages.KeepPromises(self.promises))
        # A leader stores a change of members before it sends it. Else it could die without the entry, and
        # whom it has removed would have the longest log: that one neither stands for election nor votes.
        may_send_first = len(members) > 1 and self.members == members
        return sorted(effects, key=_rank if may_send_first else _rank_stored_first)

    def next_deadline(self) -> float | None:
        """Return when a Tick is due, in real seconds; None before the first event."""
        return earliest(self._due, self._requests.next_due(has_leader=self.leader is not None))

    def _start(self, now: float) -> None:
        self._is_started = True
        snapshot = self.log.snapshot
        self.commit_index = self.applied_index = snapshot.index
        if snapshot.index:
            self._out.append(messages.Restore(snapshot))
        self._commit(min(self._known_committed, self.log.last_index))
        self._postpone(now)
        if self.members == (self.own,):
            self._due = now  # nobody else could lead
        elif not self.log.last_index:  # nobody has ever led, so there is nobody to wait for
            self._due = now + self._draw(0.0, self._timings.raft_election_min_s)

    def _take(self, event: messages.RaftEvent, now: float) -> None:
        match event:
            case messages.Heard(source, message):
                self._hear(source, message, now)
            case messages.ClientsAsked():
                self._requests.take(event, now)
            case messages.MembersWanted(addresses):
                self._wanted = tuple(sorted(addresses))
            case messages.HandOver(number, target):
                self._out.append(messages.Ordered(number, self._hand_over(target)))
            case messages.SnapshotWanted():
                self._take_snapshot()
            case messages.SnapshotTaken(snapshot):
                if snapshot.index > self.log.snapshot.index:
                    self.log.compact(snapshot, self._compact_entries // 10)
                    self._out.append(messages.Discard(self.log.first_index - 1))
            case messages.DiskChanged(is_full):
                self.is_full = is_full
            case Tick():
                pass

    def _advance(self, now: float) -> None:
        """Do everything whose time has come."""
        if self._due is not None and now >= self._due:
            if self.role is not RaftRole.LEADER:
                self._stand(now, is_trial=True)
            elif not self._has_followers(now):
                self._follow(None, now)
        if self.is_full:
            self._out += self._requests.refuse_all()
        self._serve(now)
        if self.role is RaftRole.LEADER:
            self._lead(now)
            self._serve(now)  # what an earlier leader took and never did
        self._out += [messages.Serve(number) for number in self._requests.readable(self.applied_index)]
        self._out += self._requests.expire(now, self.leader)

    def _serve(self, now: float) -> None:
        """Bring what clients ask to the leader, which may be this member."""
        if self.leader is None:
            return
        while (handed := self._requests.hand_on(self.leader, self.term, now))[0]:
            self._say(self.leader, messages.Propose(self.term, self.asker, *handed), now)
        if number := self._requests.to_read(now):
            self._say(self.leader, messages.AskIndex(self.term, self.asker, number), now)

    def _say(self, target: str, message: messages.RaftMessage, now: float) -> None:
        if target == self.own:
            self._hear(target, message, now)
        else:
            self._out.append(messages.Send(target, message))

    # ---- what members say ----------------------------------------------------------------------------

    def _hear(self, source: str, message: messages.RaftMessage, now: float) -> None:
        match message:
            case messages.NotTaken():
                self._out += self._requests.turned_away(message, now)
                return
            case messages.TellIndex():
                self._requests.told_index(message)
                return
            case messages.AskVote(is_ordered=False) if self._hears_leader(now):
                return  # who was cut off does not disturb those who were not (section 4.2.3)
        if message.term > self.term:
            self._follow(None, now)
            self._promise(messages.Promises(message.term))
        if message.term == self.term:
            self._hear_in_term(source, message, now)
        elif isinstance(message, messages.Propose):
            self._refuse(source, message)
        elif isinstance(message, messages.Append | messages.SnapshotPart | messages.AskVote):
            self._out.append(messages.Send(source, messages.Outdated(self.term)))

    def _hear_in_term(self, source: str, message: messages.RaftMessage, now: float) -> None:  # noqa: C901  one case per message
        match message:
            case messages.Append():
                self._follow(source, now)
                self._out.append(messages.Send(source, self._append(message)))
            case messages.SnapshotPart():
                self._follow(source, now)
                self._out.append(messages.Send(source, self._take_part(message)))
            case messages.Committed(index=index):
                self._commit(min(index, self._matched))
            case messages.AskVote():
                self._vote(source, message, now)
            case messages.Vote(is_trial=is_trial):
                if self.role is RaftRole.CANDIDATE and is_trial is self._is_on_trial:
                    self._votes[source] = None
                    self._count_votes(now)
            case messages.StandNow():
                self._stand(now, is_trial=False, is_ordered=True)
            case messages.Propose():
                self._propose(source, message)
            case messages.Outdated() | messages.NotTaken() | messages.TellIndex():
                pass  # its term was all it had to say
            case messages.Appended() | messages.PartTaken() | messages.AskIndex():
                if self.role is RaftRole.LEADER:
                    self._hear_as_leader(source, message, now)

    def _promise(self, promises: messages.Promises) -> None:
        self.promises = promises
        self._matched = 0

    def _follow(self, leader: str | None, now: float) -> None:
        """Lead nobody, and follow who is known to lead."""
        if leader is not None or self.role is RaftRole.LEADER:
            self._heard_at = now
            self._postpone(now)
        self.role, self.leader, self._is_on_trial = RaftRole.FOLLOWER, leader, False

    # ---- elections (3.4, 9.6) --------------------------------------------------------------------------

    def _postpone(self, now: float) -> None:
        """Stand for no election for a while, which differs from member to member."""
        self._due = now + self._draw(self._timings.raft_election_min_s, self._timings.raft_election_max_s)

    def _hears_leader(self, now: float) -> bool:
        return self.leader is not None and (
            self.role is RaftRole.LEADER or now - self._heard_at < self._timings.raft_election_min_s
        )

    def _stand(self, now: float, *, is_trial: bool, is_ordered: bool = False) -> None:
        """Ask the others for their votes; who is no member, or not yet, has none to ask."""
        self._follow(None, now)
        self._postpone(now)
        if self.own not in self.members:
            return
        self.role = RaftRole.CANDIDATE
        if not is_trial:
            self._promise(messages.Promises(self.term + 1, self.own))
        self._is_on_trial = is_trial
        self._votes = {self.own: None}
        ask = messages.AskVote(self.term, self.log.last_index, self.log.last_term, is_trial, is_ordered)
        self._out += [messages.Send(member, ask) for member in self.members if member != self.own]
        self._count_votes(now)

    def _vote(self, source: str, ask: messages.AskVote, now: float) -> None:
        """Vote for one candidate in a term, if its log is as good as this one (section 3.6.1).

        Of two that are on trial at the same moment the first by address goes on: else both would fail.
        """
        asks, own = (ask.last_term, ask.last_index), (self.log.last_term, self.log.last_index)
        if asks < own or (ask.is_trial and self._is_on_trial and asks == own and source > self.own):
            return
        if not ask.is_trial:
            if self.promises.voted_for not in (None, source):
                return
            self._postpone(now)
            self._promise(messages.Promises(self.term, source))
        self._out.append(messages.Send(source, messages.Vote(self.term, ask.is_trial)))

    def _count_votes(self, now: float) -> None:
        if not self._is_majority(self._votes):
            return
        if self._is_on_trial:
            self._stand(now, is_trial=False)
        else:
            self._begin_to_lead(now)

    def _is_majority(self, who: Iterable[str]) -> bool:
        return 2 * sum(member in self.members for member in who) > len(self.members)

    def _hand_over(self, target: str) -> str:
        """Have another member stand for election at once (section 3.10); return why not, "" if so."""
        if self.role is not RaftRole.LEADER:
            return "only the leader can hand over; this node does not lead"
        for member, progress in self._reign.progress.items():
            is_meant = member == target if target else member in (self._wanted or self.members)
            if is_meant and member in self.members and progress.match == self.log.last_index:
                self._out.append(messages.Send(member, messages.StandNow(self.term)))
                return ""
        return f"{target or 'any member'} cannot take over: it must be a member that has the whole log"

    # ---- a follower's log (3.5, 5) -----------------------------------------------------------------------

    def _append(self, said: messages.Append) -> messages.Appended:
        """Take what is new, and what differs; leave the rest where it is."""
        if not self.log.holds(said.previous_index, said.previous_term):
            return messages.Appended(self.term, self.log.agreeing(said.previous_index), False, said.round)
        known = 0
        while known < len(said.entries) and self.log.holds(
            said.entries[known].index, said.entries[known].term
        ):
            known += 1
        new = said.entries[known:]
        if self.is_full:  # there is always room for what a leader says of itself
            new = new[: next((place for place, entry in enumerate(new) if entry.command), len(new))]
        if new:
            self._write(new[0].index - 1, new)
        index = said.previous_index + known + len(new)
        self._matched = max(self._matched, index)
        self._commit(min(said.commit_index, self._matched))
        return messages.Appended(self.term, index, True, said.round)

    def _write(self, after: int, entries: tuple[messages.LogEntry, ...]) -> None:
        """Go on with these behind `after`."""
        is_longer = after == self.log.last_index
        self.log.replace_after(after, entries)
        self._out.append(messages.KeepEntries(after, entries))
        if not is_longer or any(entry.members for entry in entries):
            self._said_members = self.log.members_at(self.log.last_index)

    def _take_part(self, said: messages.SnapshotPart) -> messages.Appended | messages.PartTaken:
        """Put a snapshot together; one that this log reaches beyond takes nothing away from it."""
        index, term = said.snapshot.index, said.snapshot.term
        if self.log.holds(index, term):
            return messages.Appended(self.term, index, True, 0)
        taking, state = self._taking
        if (taking.index, taking.term) != (index, term):
            taking, state = self._taking = (said.snapshot, bytearray())
        if said.begin == len(state):
            state += said.snapshot.state
        if len(state) < said.size or self.is_full:
            end = said.begin + len(said.snapshot.state)
            return messages.PartTaken(self.term, index, end, len(state), said.size)
        self._taking = (messages.Snapshot(), bytearray())
        snapshot = replace(taking, state=bytes(state))
        self.log.restart(snapshot)
        self._said_members = snapshot
        self._requests.skipped()
        self.commit_index = self.applied_index = self._matched = index
        self._out += [
            messages.KeepSnapshot(snapshot),
            messages.KeepEntries(0, ()),
            messages.Restore(snapshot),
        ]
        return messages.Appended(self.term, index, True, 0)

    def _commit(self, index: int) -> None:
        """The log is committed up to here: apply what is new."""
        if index <= self.commit_index:
            return
        self.commit_index = index
        for entry in self.log.between(self.applied_index, index):
            if entry.term > self._applied_term:
                self._applied_term = entry.term
                self._requests.overtaken(entry.term)
            if entry.command:
                self._out.append(messages.Apply(entry))
                self._requests.applied(entry.asker, entry.number)
        self.applied_index = index
        if index - max(self._snapshot_tried, self.log.snapshot.index) >= self._compact_entries:
            self._take_snapshot()

    def _take_snapshot(self) -> None:
        self._snapshot_tried = index = self.applied_index
        if index > self.log.snapshot.index:
            term, members = self.log.term_at(index) or 0, self.log.members_at(index).members
            self._out.append(messages.TakeSnapshot(messages.Snapshot(index, term, members)))

    # ---- a leader (3.5, 3.6, 6.4) --------------------------------------------------------------------------

    def _begin_to_lead(self, now: float) -> None:
        """Say who the members are: with this entry all earlier ones can be committed, and changed later."""
        self.role, self.leader = RaftRole.LEADER, self.own
        first_index = self.log.last_index + 1
        progress = {member: MemberProgress(now, first_index) for member in self.members if member != self.own}
        self._reign = Reign(self.term, first_index, progress, {}, [])
        self._due, self._told = now, (0, 0)
        self._add([messages.LogEntry(0, 0, members=self.members)])

    def _add(self, contents: Iterable[messages.LogEntry]) -> None:
        """Put these on the log, each at its place in this term."""
        after, term = self.log.last_index, self.term
        entries = (replace(entry, index=i, term=term) for i, entry in enumerate(contents, after + 1))
        self._write(after, tuple(entries))

    def _propose(self, source: str, said: messages.Propose) -> None:
        """Take commands, none of them twice."""
        turns = self._reign.turns
        if self.role is not RaftRole.LEADER:
            self._refuse(source, said)
        elif said.turn > turns.get(said.asker, 0):
            turns[said.asker] = said.turn
            if self.is_full:
                self._say(source, messages.NotTaken(said.asker, said.turn, is_full=True), 0.0)
            else:
                self._add(messages.LogEntry(0, 0, text, said.asker, number) for number, text in said.commands)

    def _refuse(self, source: str, said: messages.Propose) -> None:
        """Say that commands were not taken, if this process led in that term and knows it."""
        if said.term == self._reign.term and said.turn > self._reign.turns.get(said.asker, 0):
            self._say(source, messages.NotTaken(said.asker, said.turn, is_full=False), 0.0)

    def _hear_as_leader(
        self, source: str, said: messages.Appended | messages.PartTaken | messages.AskIndex, now: float
    ) -> None:
        if isinstance(said, messages.AskIndex):
            index = max(self.commit_index, self._reign.first_index)
            self._reign.reads.append((source, said, index, self._round + 1))
            return
        progress = self._reign.progress.get(source)
        if progress is None:
            return
        progress.heard_at = now
        if isinstance(said, messages.Appended):
            progress.round = max(progress.round, said.round)
            self._appended(source, progress, said)
        elif (said.index, said.end) == (self.log.snapshot.index, progress.sent) and said.has < said.size:
            self._send_part(source, progress, said.has, PART_BYTES)

    def _appended(self, source: str, progress: MemberProgress, said: messages.Appended) -> None:
        """A follower says how far its log is this one, or from where on it may be."""
        if not said.is_same:
            progress.match = min(progress.match, said.index)  # it may have lost its disk
            next_index = min(progress.next_index - 1, said.index) + 1
            if not progress.is_probed or next_index < progress.next_index:
                progress.next_index, progress.is_probed = next_index, True
                self._replicate(source, progress)
        elif said.index > progress.match:
            progress.match = said.index
            progress.next_index = max(progress.next_index, said.index + 1)
            progress.is_probed = False
            if progress.next_index <= self._told[0]:
                self._replicate(source, progress)

    def _replicate(self, member: str, progress: MemberProgress) -> None:
        """Send a member what comes next for it, if it is only a heartbeat."""
        after = progress.next_index - 1
        term = self.log.term_at(after)
        if term is None:
            self._send_part(member, progress, progress.sent, 0)
            return
        entries: list[messages.LogEntry] = []
        length = 0
        for entry in self.log.between(after, after + 1 if progress.is_probed else self.log.last_index):
            length += len(entry.command)
            if entries and length > BATCH_LENGTH_MAX:
                break
            entries.append(entry)
        if not progress.is_probed:
            progress.next_index += len(entries)
        said = messages.Append(self.term, after, term, tuple(entries), self.commit_index, self._round)
        self._out.append(messages.Send(member, said))

    def _send_part(self, member: str, progress: MemberProgress, begin: int, length: int) -> None:
        """Send so much of the snapshot; what has come of it is known by the answer to the last part alone."""
        whole = self.log.snapshot
        part = whole.state[begin : begin + length]
        progress.sent = begin + len(part)
        said = messages.SnapshotPart(self.term, replace(whole, state=part), begin, len(whole.state))
        self._out.append(messages.Send(member, said))

    def _lead(self, now: float) -> None:
        """Commit what a majority has, begin what waited for that, and tell the others."""
        is_due = self._due is not None and now >= self._due
        is_asking = self._begin_round()  # a lone member answers it itself
        self._count(now)
        is_asking = self._begin_round() or is_asking
        has_come = self._change_members(now, is_due=is_due)
        is_new = self.log.last_index > self._told[0]
        if is_asking or is_new or is_due or has_come:
            self._due = now + self._timings.raft_append_s if self._reign.progress else None
            for member, progress in self._reign.progress.items():
                self._replicate(member, progress)
        elif self.commit_index > self._told[1]:
            said = messages.Committed(self.term, self.commit_index)
            self._out += [messages.Send(member, said) for member in self._reign.progress]
        self._told = (self.log.last_index, self.commit_index)

    def _has_followers(self, now: float) -> bool:
        """Tell whether a majority has answered lately."""
        since = now - self._timings.raft_fallback_s
        heard = [member for member, progress in self._reign.progress.items() if progress.heard_at > since]
        return self._is_majority([self.own, *heard])

    def _count(self, now: float) -> None:
        """Commit entries of this term that a majority has, and with them all before (section 3.6.2)."""
        index = self._majority_has(lambda progress: progress.match, self.log.last_index)
        if self.log.term_at(index) == self.term:
            self._commit(index)
        confirmed = self._majority_has(lambda progress: progress.round, self._round)
        for source, asked, read_index, round_ in self._reign.reads:
            if round_ <= confirmed:
                self._say(source, messages.TellIndex(asked.asker, asked.number, read_index), now)
        self._reign.reads[:] = [read for read in self._reign.reads if read[3] > confirmed]

    def _majority_has(self, number_of: Callable[[MemberProgress], int], own: int) -> int:
        """Return the greatest number that a majority of the members has reached."""
        others = self._reign.progress
        reached = sorted(own if member == self.own else number_of(others[member]) for member in self.members)
        return reached[(len(reached) - 1) // 2]

    def _begin_round(self) -> bool:
        """Ask whether this member still leads, if a read waits for that and no such question is open."""
        if not self._reign.reads or any(round_ <= self._round for *_, round_ in self._reign.reads):
            return False
        self._round += 1
        return True

    # ---- members (4) ---------------------------------------------------------------------------------

    def _change_members(self, now: float, *, is_due: bool) -> bool:
        """Come nearer to the members that are wanted, by one, when the change before is committed.

        Who is to come gets the log first (section 4.2.1); return whether there is somebody new to be told.
        """
        members, wanted, progress = self.members, self._wanted or self.members, self._reign.progress
        is_settled = self._wanted in (None, members) and len(progress) < len(members)
        if is_settled or self._said_members.index > self.commit_index:
            return False
        for member in [member for member in progress if member not in {*members, *wanted}]:
            del progress[member]
        coming = [member for member in wanted if member not in members]
        new = [member for member in coming if member not in progress]
        progress.update({member: MemberProgress(now, self.log.last_index + 1) for member in new})
        ready = [member for member in coming if progress[member].match >= max(1, self.commit_index - NEARLY)]
        leaving = [member for member in members if member not in wanted and member != self.own]
        if leaving:
            staying = tuple(member for member in members if member != leaving[0])
            self._add([messages.LogEntry(0, 0, members=staying)])
        elif ready:
            self._add([messages.LogEntry(0, 0, members=tuple(sorted([*members, ready[0]])))])
        elif self.own not in wanted and is_due:
            self._hand_over("")
        return bool(new)


def _rank(effect: messages.RaftEffect) -> int:
    """Have the disk hold what is said before it is said, but for a leader's entries (section 10.2.1).

    Those it may send before, for it cannot commit them alone.
    """
    is_append = isinstance(effect, messages.Send) and isinstance(effect.message, messages.Append)
    return 1 if is_append else _rank_stored_first(effect)


def _rank_stored_first(effect: messages.RaftEffect) -> int:
    match effect:
        case messages.KeepPromises() | messages.KeepSnapshot():
            return 0
        case messages.KeepEntries():
            return 2
        case _:
            return 3
