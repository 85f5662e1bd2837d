"""What a leader knows about its followers (figure 3.1, "volatile state on leaders").

Section and figure numbers refer to Ongaro's dissertation on Raft.
"""

from collections.abc import Callable
from dataclasses import dataclass

from cutheal.nodecore.core.raft.member_state import MemberState


@dataclass(slots=True)
class Progress:
    """The replication progress of one follower."""

    next_index: int
    last_response_at: float
    """When the follower last responded. Until it does, this is when the leader started to track it."""
    match_index: int = 0
    is_probing: bool = True
    """The leader does not know where the logs diverge, so it sends one entry at a time."""
    read_round: int = 0
    """The latest round of ReadIndex confirmation that the follower has echoed."""
    snapshot_offset: int = 0
    """The end offset of the last snapshot chunk that was sent."""


class LeaderState:
    """The progress of every other member and of every learner, for one term of leadership."""

    def __init__(self, state: MemberState, now: float) -> None:
        self._state = state
        self.first_index = state.log.last_index + 1
        """The index of the leader's first entry. Committing it commits all earlier ones (section 3.6.2)."""
        self.progress: dict[str, Progress] = {}
        for member in state.members:
            if member != state.address:
                self.track(member, now)

    def track(self, follower: str, now: float) -> None:
        """Start replicating to a follower."""
        self.progress[follower] = Progress(next_index=self._state.log.last_index + 1, last_response_at=now)

    def quorum_value[Number: (int, float)](
        self, value_of: Callable[[Progress], Number], own_value: Number
    ) -> Number:
        """Return the highest value that a majority of the latest configuration has reached."""
        address = self._state.address
        values = sorted(
            own_value if member == address else value_of(self.progress[member])
            for member in self._state.members
        )
        return values[(len(values) - 1) // 2]

    def is_responsive(self, member: str, now: float) -> bool:
        """Return whether a member has accepted entries in this term and has responded recently."""
        if member == self._state.address:
            return True
        progress = self.progress[member]
        silent_s = now - progress.last_response_at
        return progress.match_index > 0 and silent_s < self._state.timings.raft_election_min_s
