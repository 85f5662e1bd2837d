"""Distro's sync: sends every local change to every other member, and retries until it is accepted.

nodecore peers receive versioned lists, and Nacos servers receive datums and deletes (R11, R12).
"""

import math
from collections.abc import Container
from functools import partial

from msgspec import Struct, field

from cutheal.nodecore.config import Limits, Timings
from cutheal.nodecore.core import members
from cutheal.nodecore.core.distro.outbox import Batch, Outbox
from cutheal.nodecore.core.effect_buffer import EffectBuffer
from cutheal.nodecore.core.model import answers, events, messages, records
from cutheal.nodecore.core.replica import Replica

UNSUPPORTED_ENDPOINT_STATUSES = (404, 405, 501)
"""The statuses with which a Nacos server rejects an endpoint that it lacks, such as the delete (R12)."""


class SyncSender(Struct):
    """Keeps an outbox for each other member, and sends its batches when they are due."""

    _effects: EffectBuffer
    _replica: Replica
    _members: members.MemberTable
    _timings: Timings
    _limits: Limits
    _merges_owed: Container[str]
    """The members that must not be sent data or checksums until their snapshots are merged (R14)."""
    _outboxes: dict[str, Outbox] = field(default_factory=dict)
    _substitution_logged_at: float = -math.inf

    def set_members(self, others: list[str]) -> None:
        """Give each other member an outbox, and discard the outboxes of former members."""
        self._outboxes = {member: self._outboxes.get(member) or self._new_outbox() for member in others}

    def enqueue(self, key: str, change: events.KeyChange, now: float) -> None:
        """Queue a change or delete for every other member."""
        resource = self._replica.store.resource_of(key)
        if resource is None:
            return
        for outbox in self._outboxes.values():
            outbox.add(resource, key, change, now)
        if not self._members.is_ring_complete:
            self._log_substitution(key, resource.service_of(key), now)

    def _log_substitution(self, key: str, service: str, now: float) -> None:
        """Log the first change in each ring that this node makes in place of a service's usual owner."""
        if self._substitution_logged_at < self._members.ring_stable_since and self._members.substitutes(
            service
        ):
            self._substitution_logged_at = now
            self._effects.log("info", "changed_as_substitute", key=key)

    def may_send(self, member: str) -> bool:
        """Return whether a member may be sent data: its kind is known, and no merge is owed to it (R14)."""
        return self._members.status(member).supports_versions is not None and member not in self._merges_owed

    def is_pending(self, member: str, key: str) -> bool:
        """Return whether a member has yet to acknowledge a local change to this key (R13)."""
        outbox = self._outboxes.get(member)
        return outbox is not None and outbox.is_pending(key)

    def pending_count(self) -> int:
        """Return the number of unacknowledged changes, summed over all members."""
        return sum(len(outbox) for outbox in self._outboxes.values())

    def pending_by_member(self) -> tuple[tuple[str, int], ...]:
        """Return each member that has unacknowledged changes, with their number."""
        return tuple((member, len(outbox)) for member, outbox in self._outboxes.items() if len(outbox))

    def on_member_up(self, member: str, now: float) -> None:
        """Send a member's queued changes immediately."""
        self._outboxes[member].expedite(now)

    def expedite(self, now: float) -> None:
        """Send all queued changes immediately."""
        for outbox in self._outboxes.values():
            outbox.expedite(now)

    def advance(self, now: float) -> None:
        """Send the batches that are due."""
        for member, outbox in self._outboxes.items():
            if outbox.next_due() is not None and self.may_send(member):
                self._send_due(member, outbox, now)

    def next_due(self) -> float | None:
        """Return when the next batch is due."""
        first = None
        # This runs on every event, and min() over a generator takes twice as long.
        for member, outbox in self._outboxes.items():
            due = outbox.next_due()
            if due is not None and (first is None or due < first) and self.may_send(member):
                first = due
        return first

    def _on_batch_ended(self, member: str, batch: Batch, outcome: events.CallOutcome, now: float) -> None:
        """Complete or requeue a batch. The outcome is ignored if the member has left since it was sent."""
        outbox = self._outboxes.get(member)
        if outbox is None or outbox.in_flight is not batch:
            return
        if _is_delivered(batch, outcome):
            outbox.in_flight = None
            return
        fields = {"member": member, "change": batch.change, "keys": len(batch.keys), "first": batch.keys[0]}
        self._effects.log("warning", "sync_failed", **fields, why=outcome)
        outbox.requeue(now, batch.resource.retry_s(self._timings))

    def reset(self) -> None:
        """Discard all pending changes."""
        self._outboxes = {member: self._new_outbox() for member in self._outboxes}

    def _new_outbox(self) -> Outbox:
        return Outbox(self._timings.sync_delay_s, self._limits, self._count_instances)

    def _count_instances(self, key: str) -> int:
        return len((self._replica.instances(key) or records.Instances()).instances)

    def _send_due(self, member: str, outbox: Outbox, now: float) -> None:
        while (batch := outbox.start_batch(now)) is not None:
            message = self._message(member, batch)
            if message is not None:
                callback = partial(self._on_batch_ended, member, batch)
                self._effects.call_peer(
                    member, message, callback, events.Lane.DATA, self._timings.sync_timeout_s
                )
                return
            outbox.in_flight = None

    def _message(self, member: str, batch: Batch) -> messages.PeerMessage | None:
        if self._members.status(member).supports_versions:
            return messages.SyncLists(tuple((key, self._replica.versions(key)) for key in batch.keys))
        if batch.change is events.KeyChange.DELETE:
            return batch.resource.delete_message(batch.keys)
        data = self._replica.store.datums(batch.keys)
        return batch.resource.change_message(data) if data else None


def _is_delivered(batch: Batch, outcome: events.CallOutcome) -> bool:
    if isinstance(outcome, answers.RefusedAnswer):
        # A Nacos server has no delete endpoint. It removes the key after the next verification instead.
        return batch.change is events.KeyChange.DELETE and outcome.status in UNSUPPORTED_ENDPOINT_STATUSES
    return isinstance(outcome, messages.Accepted)
