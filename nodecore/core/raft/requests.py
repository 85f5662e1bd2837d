"""What clients ask of one member, until it is on the log and applied here, or certainly or perhaps not done.

Invariant: a command is handed to another leader only when it is certain that it stands on no log and never
will; so it is never done twice, and a definite failure is one of what will never be done.
"""

import math
from collections.abc import Iterable

from msgspec import Struct, field

from cutheal.nodecore.core.agenda import earliest
from cutheal.nodecore.core.raft.messages import ClientsAsked, Fail, NotTaken, TellIndex
from cutheal.nodecore.errors import DiskFull, NodeError, NoLeader, OutcomeUnknown

BATCH_LENGTH_MAX = 1024 * 1024
"""Of the commands in one message, where there is more than one."""


class Open(Struct):
    """A request that has no answer yet."""

    deadline: float
    command: str | None = None
    """None: it is a read."""
    turn: int = 0
    """In which it was handed to a leader; 0: it waits for one."""
    leader: str = ""
    """To whom."""
    term: float = 0
    """In which that leads: when an entry of a later one is applied, no log can hold the command any more."""


class Requests(Struct):
    """All open requests of a member by number, the oldest first: its time is over first."""

    own: str
    asker: str
    """Tells this process from all others that speak for the member."""
    _timeout_s: float
    _again_s: float
    """After which a leader is asked once more."""
    _open: dict[int, Open] = field(default_factory=dict)
    _waiting: dict[int, None] = field(default_factory=dict)
    """Commands that wait for a leader."""
    _unread: dict[int, None] = field(default_factory=dict)
    """Reads of which it is not known how far this member has to be."""
    _readable: dict[int, int] = field(default_factory=dict)
    """Reads, with the index that has to be applied here."""
    _turn: int = 0
    _not_before: float = 0.0
    """When commands that were turned away look for a leader again."""
    _ask_again: float = 0.0

    def take(self, asked: ClientsAsked, now: float) -> None:
        """Clients ask something."""
        for number, command in asked.writes:
            self._open[number] = Open(now + self._timeout_s, command)
            self._waiting[number] = None
        for number in asked.reads:
            self._open[number] = Open(now + self._timeout_s)
            self._unread[number] = None
        if asked.reads:
            self._ask_again = now

    def next_due(self, *, has_leader: bool) -> float | None:
        """Return when something is to be done though nothing is heard."""
        first = next(iter(self._open.values()), None)
        return earliest(
            None if first is None else first.deadline,
            self._not_before if has_leader and self._waiting else None,
            self._ask_again if has_leader and self._unread else None,
        )

    def hand_on(self, leader: str, term: int, now: float) -> tuple[int, tuple[tuple[int, str], ...]]:
        """Return commands that a leader is to take now, as many as one message holds, and in which turn."""
        if not self._waiting or now < self._not_before:
            return 0, ()
        self._turn += 1
        found: list[tuple[int, str]] = []
        length = 0
        for number in list(self._waiting):
            request = self._open[number]
            length += len(request.command or "")
            if found and length > BATCH_LENGTH_MAX:
                break
            del self._waiting[number]
            request.turn, request.leader, request.term = self._turn, leader, term
            found.append((number, request.command or ""))
        return self._turn, tuple(found)

    def to_read(self, now: float) -> int:
        """Return the number up to which a leader is to be asked for an index now, 0 for none."""
        if not self._unread or now < self._ask_again:
            return 0
        self._ask_again = now + self._again_s
        return next(reversed(self._unread))

    def turned_away(self, said: NotTaken, now: float) -> list[Fail]:
        """A leader did not take what it was handed: look for another, or give up where its disk is full."""
        if said.asker != self.asker:
            return []
        numbers = [number for number, request in self._open.items() if request.turn == said.turn]
        if said.is_full:
            return [self._fail(number, _no_room(self._open[number].leader)) for number in numbers]
        self._wait_again(numbers)
        self._not_before = now + self._again_s
        return []

    def overtaken(self, term: int) -> None:
        """An entry of this term is applied: what earlier leaders were handed and is not, will never be."""
        self._wait_again([n for n, request in self._open.items() if request.turn and request.term < term])

    def skipped(self) -> None:
        """A snapshot was installed, and may hold any of them."""
        for request in self._open.values():
            request.term = math.inf if request.turn else 0

    def _wait_again(self, numbers: Iterable[int]) -> None:
        for number in numbers:
            self._open[number].turn = 0
            self._waiting[number] = None

    def refuse_all(self) -> list[Fail]:
        """Give up the commands that wait: the disk of this member has no room to apply them."""
        return [self._fail(number, _no_room(self.own)) for number in list(self._waiting)]

    def told_index(self, said: TellIndex) -> None:
        """Reads up to a number are answered when this member has applied so much."""
        for number in [number for number in self._unread if number <= said.number]:
            if said.asker == self.asker:
                self._readable[number] = said.index
                del self._unread[number]

    def readable(self, applied_index: int) -> Iterable[int]:
        """Return the reads that can be answered now; they are open no more."""
        found = [number for number, index in self._readable.items() if index <= applied_index]
        for number in found:
            del self._readable[number], self._open[number]
        return found

    def applied(self, asker: str, number: int) -> None:
        """A command is done."""
        if asker == self.asker:
            self._open.pop(number, None)

    def expire(self, now: float, leader: str | None) -> list[Fail]:
        """Fail those whose time is over; `leader` is whom this member follows."""
        over = []
        for number, request in self._open.items():
            if request.deadline > now:
                break
            over.append(number)
        return [self._fail(number, self._timed_out(self._open[number], leader)) for number in over]

    def _fail(self, number: int, error: NodeError) -> Fail:
        del self._open[number]
        self._waiting.pop(number, None)
        self._unread.pop(number, None)
        self._readable.pop(number, None)
        return Fail(number, error)

    def _timed_out(self, request: Open, leader: str | None) -> NodeError:
        within = f"within {self._timeout_s:.3g} s"
        if request.command is None and leader is not None:
            return NoLeader(f"{leader} had no majority {within}; nothing was read, ask again")
        if not request.turn:
            return NoLeader(f"no leader in this partition {within}; nothing was done, ask another member")
        if leader is None:
            return OutcomeUnknown(
                f"no leader in this partition any more: {request.leader} got it and confirmed nothing "
                f"{within}; it may or may not be done"
            )
        return OutcomeUnknown(
            f"not confirmed by a majority {within}, {request.leader} got it; it may or may not be done"
        )


def _no_room(member: str) -> DiskFull:
    return DiskFull(f"the disk of {member} has no room for the log; nothing was done")
