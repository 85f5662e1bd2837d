"""Raft's safety properties (figure 3.2), durability, and the linearizability of clients' requests.

Linearizability needs no search here. A request takes effect at its position in the log, so it is enough to
check that it does not precede any request that had completed when it started.
"""

from collections.abc import Collection
from dataclasses import dataclass
from typing import NamedTuple

from cutheal.nodecore.core.raft.effects import SaveEntries
from cutheal.nodecore.core.raft.log import Configuration, RaftLog
from cutheal.nodecore.core.raft.member_state import MemberState
from cutheal.nodecore.core.raft.messages import AppendEntriesResponse, RaftMessage, RequestVote, VoteGranted
from cutheal.nodecore.core.raft.persistent_state import LogEntry, PersistentState
from tests.nodecore.simulation.outcome import Violation


class CommittedEntry(NamedTuple):
    entry: LogEntry
    commit_term: int
    command_count: int
    """The number of commands in the log up to and including this entry."""


@dataclass(slots=True)
class Acknowledged:
    """What a member has told other members, and must therefore remember after any crash."""

    term: int = 0
    vote: tuple[int, str] | None = None
    """The term and the candidate of its last vote."""
    last_entry: tuple[int, int] | None = None
    """The index and term of the last entry that it has acknowledged and not been told to replace."""


class SafetyChecker:
    """Observes every step of every member, and raises `Violation` at the first incorrect one."""

    def __init__(self, initial_members: tuple[str, ...]) -> None:
        self.committed: list[CommittedEntry] = [CommittedEntry(LogEntry(0, 0), 0, 0)]
        """The committed log, by index."""
        self.committed_configuration = Configuration(0, initial_members)
        self.last_committed_request_id = 0
        self._leaders: dict[int, str] = {}
        self._entries: dict[tuple[int, int], tuple[int | None, LogEntry]] = {}
        """Every entry that was ever stored, with the term of its predecessor, by index and term."""
        self._acknowledged: dict[str, Acknowledged] = {}
        self._last_completed_index = 0
        self._lower_bounds: dict[int, int] = {}
        """For each pending request, the value of `_last_completed_index` when it started."""
        self._committed_requests: set[int] = set()
        self._refused_requests: set[int] = set()

    def check_recovery(self, address: str, stored: PersistentState) -> None:
        """Check that recovery has kept everything that the member acknowledged."""
        acknowledged = self._acknowledged.setdefault(address, Acknowledged())
        term = stored.hard_state.current_term
        if term < acknowledged.term:
            raise Violation(f"{address} recovered term {term} after it had been in term {acknowledged.term}")
        vote = acknowledged.vote
        if vote is not None and vote[0] == term and vote[1] != stored.hard_state.voted_for:
            raise Violation(f"{address} forgot its vote in term {term}")
        log = RaftLog(stored.snapshot, stored.entries)
        if acknowledged.last_entry is not None and not log.matches(*acknowledged.last_entry):
            raise Violation(f"{address} lost the acknowledged entry {acknowledged.last_entry[0]}")

    def on_send(self, state: MemberState, target: str, message: RaftMessage) -> None:
        acknowledged = self._acknowledged[state.address]
        acknowledged.term = state.term
        if isinstance(message, AppendEntriesResponse) and message.success:
            term = state.log.term_at(message.index)
            if term is not None and (message.index, term) > (acknowledged.last_entry or (0, 0)):
                acknowledged.last_entry = (message.index, term)
        elif isinstance(message, VoteGranted | RequestVote) and not message.pre_vote:
            vote = (message.term, target if isinstance(message, VoteGranted) else state.address)
            if (
                acknowledged.vote is not None
                and acknowledged.vote[0] == vote[0]
                and acknowledged.vote != vote
            ):
                raise Violation(f"{state.address} voted twice in term {message.term}")
            acknowledged.vote = vote

    def on_elected(self, state: MemberState) -> None:
        """Check Election Safety and Leader Completeness."""
        leader = self._leaders.setdefault(state.term, state.address)
        if leader != state.address:
            raise Violation(f"{state.address} and {leader} both lead in term {state.term}")
        for entry, commit_term, _ in self.committed[state.log.snapshot.last_index + 1 :]:
            if commit_term < state.term and not state.log.matches(entry.index, entry.term):
                raise Violation(f"the leader of term {state.term} lacks the committed entry {entry.index}")

    def on_save_entries(self, state: MemberState, effect: SaveEntries) -> None:
        """Check Log Matching: entries with the same index and term are equal, and so are all earlier ones."""
        acknowledged = self._acknowledged[state.address]
        if acknowledged.last_entry is not None and effect.prev_index < acknowledged.last_entry[0]:
            acknowledged.last_entry = None
        prev_term = state.log.term_at(effect.prev_index)
        for entry in effect.entries:
            if self._entries.setdefault((entry.index, entry.term), (prev_term, entry)) != (prev_term, entry):
                raise Violation(f"two logs differ up to entry {entry.index} of term {entry.term}")
            prev_term = entry.term

    def on_configuration_appended(self, state: MemberState, old_members: tuple[str, ...]) -> None:
        """Check that a leader never makes the group smaller than both its old and its desired size."""
        if len(state.members) < min(len(old_members), len(state.desired_members or old_members)):
            raise Violation(f"the group shrank to {state.members} on its way to {state.desired_members}")

    def on_committed(self, state: MemberState, entry: LogEntry) -> None:
        """Check State Machine Safety, and that each command takes effect at most once."""
        if entry.index < len(self.committed):
            if self.committed[entry.index].entry != entry:
                raise Violation(f"{state.address} committed a different entry {entry.index}")
            return
        if entry.index > len(self.committed):
            raise Violation(f"{state.address} committed entry {entry.index} before its predecessor")
        command_count = self.committed[-1].command_count + bool(entry.command)
        self.committed.append(CommittedEntry(entry, state.term, command_count))
        if entry.members:
            self.committed_configuration = Configuration(entry.index, entry.members)
        if not entry.command:
            return
        if entry.request_id in self._committed_requests:
            raise Violation(f"a command was committed a second time, as entry {entry.index}")
        if entry.request_id in self._refused_requests:
            raise Violation(f"a write that had definitely failed was committed as entry {entry.index}")
        self._committed_requests.add(entry.request_id)
        self.last_committed_request_id = max(self.last_committed_request_id, entry.request_id)

    def check_commit_is_final(self, states: Collection[MemberState]) -> None:
        """Check that no member that lacks the last committed entry could win an election and overwrite it.

        This detects an unsafe commit at once, without waiting for the elections that would expose it.
        """
        entry = self.committed[-1].entry
        for rival in states:
            if log_end(rival) < (entry.term, entry.index) or rival.log.matches(entry.index, entry.term):
                continue
            if rival.is_majority(voter.address for voter in states if log_end(voter) <= log_end(rival)):
                raise Violation(f"{rival.address} could be elected without the committed entry {entry.index}")

    def check_command_count(self, address: str, index: int, command_count: int) -> None:
        """Check the state of a state machine that has applied the log up to `index`."""
        expected = self.committed[index].command_count if index < len(self.committed) else None
        if command_count != expected:
            raise Violation(f"{address} applied {command_count} commands up to entry {index}, not {expected}")

    def on_request(self, request_id: int) -> None:
        self._lower_bounds[request_id] = self._last_completed_index

    def on_success(self, request_id: int, index: int) -> None:
        """Check a write that took effect at `index`, or a read that saw the log up to `index`."""
        lower_bound = self._lower_bounds.pop(request_id)
        if index < lower_bound:
            raise Violation(f"a request took effect at entry {index}, after a client had seen {lower_bound}")
        self._last_completed_index = max(self._last_completed_index, index)

    def on_failure(self, request_id: int, *, is_definite: bool) -> None:
        del self._lower_bounds[request_id]
        if is_definite:
            if request_id in self._committed_requests:
                raise Violation("a committed write was reported as a definite failure")
            self._refused_requests.add(request_id)


def log_end(state: MemberState) -> tuple[int, int]:
    """Return the key by which an election compares logs."""
    return state.log.last_term, state.log.last_index
