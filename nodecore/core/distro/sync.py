"""Every change and delete to every other member, until each has taken it (R11, R12).

Our own nodes are sent versioned lists, foreign ones datums and deletes. Invariant: what was put or removed
here either waits for a member, is on its way to it, or was taken by it.
"""

from collections.abc import Callable, Container
from functools import partial

from msgspec import Struct, field

from cutheal.nodecore.config import Limits, Timings
from cutheal.nodecore.core import agenda, members, store
from cutheal.nodecore.core.model import answers, events, messages, records


class Batch(Struct, frozen=True, kw_only=True):
    """Keys of one type on their way to a member, all changed or all deleted (R11, R12)."""

    resource: store.ResourceType
    change: events.KeyChange
    keys: tuple[str, ...]


class Waiting(Struct):
    """A key that has still to be sent, not before `due`."""

    resource: store.ResourceType
    change: events.KeyChange
    due: float


class Outbox(Struct):
    """Pending changes and deletes for one member, merged by key (R11); all times are real seconds.

    At most one batch is in flight, and a key counts as waiting until the member has taken it.
    """

    _delay_s: float
    _limits: Limits
    _weigh: Callable[[str], int]
    """Says how many instances a key has."""
    _waiting: dict[str, Waiting] = field(default_factory=dict)
    _first_due: float | None = None
    """Of all that wait: who asks after every event must not walk all keys for it."""
    in_flight: Batch | None = None
    """Until the member has taken it; another one when it has left and come back meanwhile."""
    _hurried_in_flight: bool = False

    def __len__(self) -> int:
        if self.in_flight is None:
            return len(self._waiting)
        return len(self._waiting) + sum(key not in self._waiting for key in self.in_flight.keys)

    def add(self, resource: store.ResourceType, key: str, change: events.KeyChange, now: float) -> None:
        """Let a key wait; one that waits already keeps its place and takes the later change."""
        due = now + self._delay_s
        before = self._waiting.get(key)
        if before is None:
            self._waiting[key] = Waiting(resource, change, due)
        else:
            before.change, before.due = change, min(before.due, due)
        self._first_due = due if self._first_due is None else min(self._first_due, due)

    def waits(self, key: str) -> bool:
        """Say whether a change or delete of this key has not been taken yet."""
        return key in self._waiting or (self.in_flight is not None and key in self.in_flight.keys)

    def next_due(self) -> float | None:
        """Return when the next batch may leave; None when nothing waits or one is in flight."""
        return None if self.in_flight is not None else self._first_due

    def take(self, now: float) -> Batch | None:
        """Return the next batch and hold it in flight: what is due, of the first one's type and change."""
        first_due = self.next_due()
        if first_due is None or first_due > now:
            return None
        due = [(key, waiting) for key, waiting in self._waiting.items() if waiting.due <= now]
        resource, change = due[0][1].resource, due[0][1].change
        keys = [key for key, waiting in due if waiting.resource is resource and waiting.change is change]
        self.in_flight = Batch(resource=resource, change=change, keys=self._fitting(keys))
        for key in self.in_flight.keys:
            del self._waiting[key]
        self._note_first_due()
        self._hurried_in_flight = False
        return self.in_flight

    def failed(self, now: float, retry_s: float) -> None:
        """Let the batch in flight wait again, except for what has been overtaken meanwhile.

        It waits `retry_s`, or not at all when the member became UP while it was in flight.
        """
        batch, self.in_flight = self.in_flight, None
        if batch is None:
            return
        due = now if self._hurried_in_flight else now + retry_s
        again = {key: Waiting(batch.resource, batch.change, due) for key in batch.keys}
        self._waiting = {**again, **self._waiting}
        self._note_first_due()

    def hurry(self, now: float) -> None:
        """The member became UP: all that waits is due at once (R11)."""
        self._hurried_in_flight = True
        for waiting in self._waiting.values():
            waiting.due = min(waiting.due, now)
        self._note_first_due()

    def _note_first_due(self) -> None:
        self._first_due = min((waiting.due for waiting in self._waiting.values()), default=None)

    def _fitting(self, keys: list[str]) -> tuple[str, ...]:
        """Return as many of the first keys as one batch carries, one at least."""
        weight = self._weigh(keys[0])
        count = 1
        for key in keys[1 : self._limits.sync_batch_keys_max]:
            weight += self._weigh(key)
            if weight > self._limits.sync_batch_instances_max:
                break
            count += 1
        return tuple(keys[:count])


STATUSES_OF_A_FOREIGN_PEER = (404, 405, 501)
"""How a peer that has no delete answers one; verify repairs it there (R12)."""


class Sync(Struct):
    """One outbox per other member; `may_send` says which members may be sent data at all (R14)."""

    _out: agenda.Outward
    _replica: store.Replica
    _members: members.Members
    _timings: Timings
    _limits: Limits
    _owed: Container[str]
    """Members that may not be sent data or checksums yet (R14)."""
    _outboxes: dict[str, Outbox] = field(default_factory=dict)

    def set_members(self, others: list[str]) -> None:
        """Give each other member an outbox; what waited for one that left is dropped."""
        self._outboxes = {member: self._outboxes.get(member) or self._new_outbox() for member in others}

    def enqueue(self, key: str, change: events.KeyChange, now: float) -> None:
        """Let a change or delete of a key wait for every other member."""
        resource = self._replica.store.resource_of(key)
        if resource is None:
            return
        for outbox in self._outboxes.values():
            outbox.add(resource, key, change, now)

    def may_send(self, member: str) -> bool:
        """Say whether a member may be sent data: its kind is known, and nothing is owed to it (R14)."""
        return self._members.standing(member).takes_versions is not None and member not in self._owed

    def waits(self, member: str, key: str) -> bool:
        """Say whether a change of our own still waits for this member (R13)."""
        outbox = self._outboxes.get(member)
        return outbox is not None and outbox.waits(key)

    def pending(self) -> int:
        """Return how many changes and deletes wait, over all members."""
        return sum(len(outbox) for outbox in self._outboxes.values())

    def hurry(self, member: str, now: float) -> None:
        """The member became UP: what waits for it goes at once."""
        self._outboxes[member].hurry(now)

    def advance(self, now: float) -> None:
        """Send what is due, at most one batch in flight per member."""
        for member, outbox in self._outboxes.items():
            if outbox.next_due() is not None and self.may_send(member):
                self._send_due(member, outbox, now)

    def next_due(self) -> float | None:
        """Return when the next batch leaves."""
        first = None
        for member, outbox in self._outboxes.items():  # each event asks: generators would take twice as long
            due = outbox.next_due()
            if due is not None and (first is None or due < first) and self.may_send(member):
                first = due
        return first

    def _ended(self, member: str, batch: Batch, outcome: events.CallOutcome, now: float) -> None:
        """A batch was taken or failed; nothing to do for a member that has left."""
        outbox = self._outboxes.get(member)
        if outbox is None or outbox.in_flight is not batch:
            return
        if _taken(batch, outcome):
            outbox.in_flight = None
            return
        fields = {"member": member, "change": batch.change, "keys": len(batch.keys), "first": batch.keys[0]}
        self._out.log("warning", "sync_failed", **fields, why=outcome)
        outbox.failed(now, batch.resource.retry_s(self._timings))

    def forget_all(self) -> None:
        """Let nothing wait any more."""
        self._outboxes = {member: self._new_outbox() for member in self._outboxes}

    def _new_outbox(self) -> Outbox:
        return Outbox(self._timings.sync_delay_s, self._limits, self._instances_of)

    def _instances_of(self, key: str) -> int:
        return len((self._replica.instances(key) or records.Instances()).instances)

    def _send_due(self, member: str, outbox: Outbox, now: float) -> None:
        while (batch := outbox.take(now)) is not None:
            message = self._message(member, batch)
            if message is not None:
                ended = partial(self._ended, member, batch)
                self._out.call(member, message, ended, events.Lane.DATA, self._timings.sync_timeout_s)
                return
            outbox.in_flight = None

    def _message(self, member: str, batch: Batch) -> messages.PeerMessage | None:
        if self._members.standing(member).takes_versions:
            return messages.SyncLists(tuple((key, self._replica.versions(key)) for key in batch.keys))
        if batch.change is events.KeyChange.DELETE:
            return batch.resource.deletes(batch.keys)
        data = self._replica.store.datums(batch.keys)
        return batch.resource.changes(data) if data else None


def _taken(batch: Batch, outcome: events.CallOutcome) -> bool:
    if isinstance(outcome, answers.RefusedAnswer):
        return batch.change is events.KeyChange.DELETE and outcome.status in STATUSES_OF_A_FOREIGN_PEER
    return isinstance(outcome, messages.Accepted)
