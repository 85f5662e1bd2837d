"""A Raft member: dispatches events to the parts of the algorithm and puts their effects into a safe order.

Section and figure numbers refer to Ongaro's dissertation on Raft.
"""

from collections.abc import Callable, Iterable
from typing import assert_never

from msgspec.structs import replace

from cutheal.nodecore.config import Limits, Timings
from cutheal.nodecore.core.model.events import Tick
from cutheal.nodecore.core.raft import events, messages
from cutheal.nodecore.core.raft.applier import Applier
from cutheal.nodecore.core.raft.client_requests import PendingRequests
from cutheal.nodecore.core.raft.effects import RaftEffect, SaveHardState, Send, StorageEffect, TransferResult
from cutheal.nodecore.core.raft.election import Election
from cutheal.nodecore.core.raft.follower import Follower
from cutheal.nodecore.core.raft.leader import Leader
from cutheal.nodecore.core.raft.log import RaftLog
from cutheal.nodecore.core.raft.member_state import MemberState
from cutheal.nodecore.core.raft.persistent_state import PersistentState
from cutheal.nodecore.core.raft.proposals import ProposalHandler
from cutheal.nodecore.core.raft.status import RaftRole
from cutheal.nodecore.core.timers import earliest

SNAPSHOT_CHUNK_BYTES = 256 * 1024


class Raft:
    """One member of a Raft group.

    The driver starts the member with a `Tick`, and sends another one whenever `next_deadline()` has passed::

        for effect in raft.handle(Tick(), now):
            perform(effect)

    Args:
        address: This member's advertised address.
        stored: The state that was loaded from storage.
        initial_members: The configuration to use if storage has none. It is empty for a member that joins a
            running group.
        timings: The timeouts, in the unit of `now`.
        limits: Provides `raft_compact_entries`, the number of entries between two snapshots.
        uniform: Returns a random number between its two arguments.
        origin: An ID that no other instance has or ever had, not even an earlier one at this address.
        chunk_bytes: The maximum size of the snapshot chunk in an InstallSnapshot request.
    """

    def __init__(
        self,
        address: str,
        stored: PersistentState,
        initial_members: Iterable[str],
        timings: Timings,
        limits: Limits,
        uniform: Callable[[float, float], float],
        origin: str,
        *,
        chunk_bytes: int = SNAPSHOT_CHUNK_BYTES,
    ) -> None:
        snapshot = replace(stored.snapshot, members=stored.snapshot.members or tuple(sorted(initial_members)))
        self.state = MemberState(address, timings, stored.hard_state, RaftLog(snapshot, stored.entries))
        """The member's current state, which the driver may read but must not change."""
        self._stored_commit_index = stored.commit_index
        self._chunk_bytes = chunk_bytes
        self._is_started = False
        self._election = Election(self.state, uniform)
        self._requests = PendingRequests(self.state, origin)
        self._proposals = ProposalHandler(self.state)
        self._applier = Applier(self.state, self._requests, limits.raft_compact_entries)
        self._follower = Follower(self.state, self._applier)
        self._leader: Leader | None = None

    def handle(self, event: events.RaftEvent, now: float) -> list[RaftEffect]:
        """Process an event that happened at `now`, and return the effects to perform, in order."""
        state = self.state
        old_hard_state, old_members = state.hard_state, state.members
        if not self._is_started:
            self._start(now)
        self._dispatch_event(event, now)
        self._advance(now)
        effects, state.effects = state.effects, []

        # A leader may replicate entries while it writes them to its own disk (section 10.2.1), but not if it
        # commits them alone. It also stores a new configuration first, because that may leave it as the only
        # member.
        replicate_first = len(old_members) > 1 and state.members == old_members
        effects = _in_safe_order(effects, replicate_first=replicate_first)
        if state.hard_state != old_hard_state:
            effects.insert(0, SaveHardState(state.hard_state))
        return effects

    def next_deadline(self) -> float | None:
        """Return when the next `Tick` is due, or None if the member only waits for events."""
        role_deadline = self._election.deadline if self._leader is None else self._leader.next_deadline()
        return earliest(role_deadline, self._requests.next_deadline())

    def _start(self, now: float) -> None:
        self._is_started = True
        log = self.state.log
        if log.snapshot.last_index > 0:
            self._applier.restore(log.snapshot)
        self._applier.commit(min(self._stored_commit_index, log.last_index))
        self._election.start(now)

    def _dispatch_event(self, event: events.RaftEvent, now: float) -> None:
        match event:
            case events.MessageReceived(source, message):
                self._receive(source, message, now)
            case events.ClientRequests():
                self._requests.add(event, now)
            case events.SetMembers(addresses):
                self.state.desired_members = tuple(sorted(set(addresses)))
            case events.TransferLeadership():
                self._transfer_leadership(event, now)
            case events.SnapshotRequested():
                self._applier.take_snapshot()
            case events.SnapshotSaved(snapshot):
                self._applier.on_snapshot_saved(snapshot)
            case events.DiskSpaceChanged(is_full):
                self.state.is_disk_full = is_full
            case Tick():
                pass
            case _:
                assert_never(event)

    def _transfer_leadership(self, request: events.TransferLeadership, now: float) -> None:
        if self._leader is None:
            error = "only the leader can transfer leadership, and this node is not the leader"
            self.state.effects.append(TransferResult(request.request_id, error))
        else:
            self._leader.transfer.on_request(request, now)

    def _advance(self, now: float) -> None:
        """Do all the work that the event or the passage of time has made possible."""
        if self._leader is None:
            self._election.check_timer(now)
        elif self._leader.has_lost_quorum(now):
            self._election.step_down(now)
        self._update_role(now)

        self._forward_requests(now)
        if self._leader is not None:
            self._leader.advance(now)
            # The first commit of a term can release commands that an earlier leader never committed.
            while self._forward_requests(now):
                self._leader.advance(now)
        self._requests.respond(now)

    def _forward_requests(self, now: float) -> bool:
        """Forward client requests to the leader. Return whether this member sent itself any message."""
        self._requests.forward(now)
        loopback = self.state.loopback
        has_messages = bool(loopback)
        while loopback:
            self._receive(self.state.address, loopback.popleft(), now)
        return has_messages

    def _update_role(self, now: float) -> None:
        """Create or discard the role-specific state after `Election` has changed the role or the term."""
        state = self.state
        if self._follower.term != state.term:
            self._follower = Follower(state, self._applier)
        if state.role is RaftRole.LEADER and self._leader is None:
            self._leader = Leader(state, self._applier, self._chunk_bytes, now)
            self._proposals.start_term()
        elif state.role is not RaftRole.LEADER and self._leader is not None:
            self._leader.transfer.abort("this node lost its leadership before the target had caught up")
            self._leader = None

    def _receive(self, source: str, message: messages.RaftMessage, now: float) -> None:
        match message:
            case messages.ProposalRejected():
                self._requests.on_proposal_rejected(message, now)
            case messages.ReadIndexResponse():
                self._requests.on_read_index(message)
            case messages.RequestVote() if self._election.is_disruptive(message, now):
                pass
            case _:
                self._receive_with_term(source, message, now)

    def _receive_with_term(self, source: str, message: messages.MessageWithTerm, now: float) -> None:
        """Apply the rules for terms (section 3.3), and then dispatch the message."""
        state = self.state
        if message.term > state.term:
            self._election.enter_term(message.term, now)
            self._update_role(now)
        if isinstance(message, messages.Propose):
            is_accepting = self._leader is not None and not self._leader.transfer.is_active
            self._proposals.on_propose(source, message, is_accepting=is_accepting)
        elif message.term == state.term:
            self._dispatch_message(source, message, now)
            self._update_role(now)
        elif isinstance(message, messages.AppendEntries | messages.InstallSnapshot | messages.RequestVote):
            state.send(source, messages.StaleTerm(state.term))

    def _dispatch_message(self, source: str, message: messages.MessageWithTerm, now: float) -> None:
        """Handle a message of the current term. Requests to a leader are ignored in other roles."""
        leader = self._leader
        match message:
            case messages.AppendEntries():
                self._election.follow(source, now)
                self.state.send(source, self._follower.on_append_entries(message))
            case messages.AppendEntriesResponse() | messages.InstallSnapshotResponse() if leader:
                leader.replicator.on_response(source, message, now)
            case messages.CommitNotice():
                self._follower.on_leader_commit(message.leader_commit)
            case messages.ReadIndex() if leader:
                leader.reads.on_read_index(source, message)
            case messages.InstallSnapshot():
                self._election.follow(source, now)
                self.state.send(source, self._follower.on_install_snapshot(message))
            case messages.RequestVote():
                self._election.on_request_vote(source, message, now)
            case messages.VoteGranted():
                self._election.on_vote_granted(source, message, now)
            case messages.TimeoutNow():
                self._election.on_timeout_now(now)
            case _:
                pass


def _in_safe_order(effects: list[RaftEffect], *, replicate_first: bool) -> list[RaftEffect]:
    """Move storage effects before all effects that other members or clients can observe.

    With `replicate_first`, AppendEntries requests come earlier still.
    """
    replication: list[RaftEffect] = []
    storage: list[RaftEffect] = []
    observable: list[RaftEffect] = []
    for effect in effects:
        is_replication = isinstance(effect, Send) and isinstance(effect.message, messages.AppendEntries)
        if is_replication and replicate_first:
            replication.append(effect)
        elif isinstance(effect, StorageEffect):
            storage.append(effect)
        else:
            observable.append(effect)
    return replication + storage + observable
