"""The state that all parts of a Raft member share, and the outbox in which they collect effects."""

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field

from cutheal.nodecore.config import Timings
from cutheal.nodecore.core.raft.effects import RaftEffect, SaveEntries, Send
from cutheal.nodecore.core.raft.log import RaftLog
from cutheal.nodecore.core.raft.messages import RaftMessage
from cutheal.nodecore.core.raft.persistent_state import HardState, LogEntry
from cutheal.nodecore.core.raft.status import RaftRole


@dataclass(slots=True)
class MemberState:
    """The state that a member has in every role (figure 3.1)."""

    address: str
    timings: Timings
    hard_state: HardState
    log: RaftLog
    role: RaftRole = RaftRole.FOLLOWER
    leader: str | None = None
    commit_index: int = 0
    """Entries are applied as soon as they are committed, so this is also Raft's lastApplied."""
    desired_members: tuple[str, ...] | None = None
    """The configuration that the operator asked for, if any."""
    is_disk_full: bool = False
    effects: list[RaftEffect] = field(default_factory=list)
    """The effects of the event that is being handled."""
    loopback: deque[RaftMessage] = field(default_factory=deque)
    """Messages to this member itself. A leader's own clients take the same path as those of a follower."""

    @property
    def term(self) -> int:
        """The latest term that this member has seen."""
        return self.hard_state.current_term

    @property
    def members(self) -> tuple[str, ...]:
        """The members of the latest configuration, which need not include this member."""
        return self.log.configuration.members

    @property
    def is_configuration_committed(self) -> bool:
        """Whether this member knows that its latest configuration is committed."""
        return self.log.configuration.log_index <= self.commit_index

    def is_majority(self, addresses: Iterable[str]) -> bool:
        """Return whether distinct `addresses` include a majority of the latest configuration."""
        members = self.members
        return 2 * sum(address in members for address in addresses) > len(members)

    def send(self, target: str, message: RaftMessage) -> None:
        """Queue a message for a member, which may be this one."""
        if target == self.address:
            self.loopback.append(message)
        else:
            self.effects.append(Send(target, message))

    def write_entries(self, prev_index: int, entries: tuple[LogEntry, ...]) -> None:
        """Replace the log after `prev_index` with `entries`, in memory and in storage."""
        self.log.replace_after(prev_index, entries)
        self.effects.append(SaveEntries(prev_index, entries))

    def append_configuration(self, members: Iterable[str]) -> None:
        """Append a configuration entry to the log of this member, which must be the leader."""
        last_index = self.log.last_index
        entry = LogEntry(last_index + 1, self.term, members=tuple(sorted(members)))
        self.write_entries(last_index, (entry,))
