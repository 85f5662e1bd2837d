"""The queue of changes that are waiting to be sent to one member (R11, R12)."""

from collections.abc import Callable

from msgspec import Struct, field

from cutheal.nodecore.config import Limits
from cutheal.nodecore.core import store
from cutheal.nodecore.core.model import events


class Batch(Struct, frozen=True, kw_only=True):
    """Keys of one resource type that are sent together. They were either all changed or all deleted."""

    resource: store.ResourceType
    change: events.KeyChange
    keys: tuple[str, ...]


class PendingChange(Struct):
    """A change that will be sent at `due` or later."""

    resource: store.ResourceType
    change: events.KeyChange
    due: float


class Outbox(Struct):
    """Coalesces changes by key, and releases them in batches. Times are wall-clock seconds.

    At most one batch is in flight, and a key is pending until the member has acknowledged it.
    """

    _delay_s: float
    _limits: Limits
    _count_instances: Callable[[str], int]
    """Returns the number of instances under a key."""
    _queue: dict[str, PendingChange] = field(default_factory=dict)
    _first_due: float | None = None
    """The earliest due time. It is cached because the node needs it after every event."""
    in_flight: Batch | None = None
    """The batch that has been sent but not acknowledged."""
    _retries_immediately: bool = False
    """Whether the changes were expedited while the batch was in flight."""

    def __len__(self) -> int:
        if self.in_flight is None:
            return len(self._queue)
        return len(self._queue) + sum(key not in self._queue for key in self.in_flight.keys)

    def add(self, resource: store.ResourceType, key: str, change: events.KeyChange, now: float) -> None:
        """Queue a change. If the key is already queued, it keeps its position and takes the new change."""
        due = now + self._delay_s
        queued = self._queue.get(key)
        if queued is None:
            self._queue[key] = PendingChange(resource, change, due)
        else:
            queued.change, queued.due = change, min(queued.due, due)
        self._first_due = due if self._first_due is None else min(self._first_due, due)

    def is_pending(self, key: str) -> bool:
        """Return whether a change to this key is queued or in flight."""
        return key in self._queue or (self.in_flight is not None and key in self.in_flight.keys)

    def next_due(self) -> float | None:
        """Return when the next batch is due, or None if nothing is queued or a batch is in flight."""
        return None if self.in_flight is not None else self._first_due

    def start_batch(self, now: float) -> Batch | None:
        """Return the next batch and mark it as in flight. The first due key decides its type and kind."""
        first_due = self.next_due()
        if first_due is None or first_due > now:
            return None
        due = [(key, pending) for key, pending in self._queue.items() if pending.due <= now]
        _, first = due[0]
        resource, change = first.resource, first.change
        keys = [key for key, pending in due if pending.resource is resource and pending.change is change]
        self.in_flight = Batch(resource=resource, change=change, keys=self._limit_batch(keys))
        for key in self.in_flight.keys:
            del self._queue[key]
        self._update_first_due()
        self._retries_immediately = False
        return self.in_flight

    def requeue(self, now: float, retry_s: float) -> None:
        """Queue the failed batch again, except for keys that have newer changes.

        It is due after `retry_s`, or immediately if the changes were expedited while it was in flight.
        """
        batch, self.in_flight = self.in_flight, None
        if batch is None:
            return
        due = now if self._retries_immediately else now + retry_s
        retries = {key: PendingChange(batch.resource, batch.change, due) for key in batch.keys}
        self._queue = {**retries, **self._queue}
        self._update_first_due()

    def expedite(self, now: float) -> None:
        """Make all changes due immediately, as when the member has become UP (R11)."""
        self._retries_immediately = True
        for pending in self._queue.values():
            pending.due = min(pending.due, now)
        self._update_first_due()

    def _update_first_due(self) -> None:
        self._first_due = min((pending.due for pending in self._queue.values()), default=None)

    def _limit_batch(self, keys: list[str]) -> tuple[str, ...]:
        """Return as many leading keys as the limits allow, but at least one."""
        instance_count = self._count_instances(keys[0])
        key_count = 1
        for key in keys[1 : self._limits.sync_batch_keys_max]:
            instance_count += self._count_instances(key)
            if instance_count > self._limits.sync_batch_instances_max:
                break
            key_count += 1
        return tuple(keys[:key_count])
