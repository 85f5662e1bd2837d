"""Pushes changed instance lists to subscribers over UDP (R20; README.md, "Pushes").

A push goes only to a client that has requested the list within the last `push_cache_s`, and is resent once if
it is not acknowledged. Changes are coalesced for 0.1 s, where Nacos uses 1 s.

Two other differences from Nacos keep a client from receiving an older list after a newer one: a new push
replaces an unacknowledged one, and the list is read when it is sent instead of when it changed.
"""

from collections.abc import Callable, Iterable

from msgspec import Struct, field

from cutheal.nodecore.config import Timings
from cutheal.nodecore.core.effect_buffer import EffectBuffer
from cutheal.nodecore.core.model import answers, events
from cutheal.nodecore.core.model.datum_keys import is_ephemeral, is_persistent, namespace_of, service_of
from cutheal.nodecore.core.model.records import split_commas
from cutheal.nodecore.core.model.subscriber import Subscriber
from cutheal.nodecore.core.naming.switch_state import SwitchState
from cutheal.nodecore.core.timers import earliest

REF_MODULUS = 2**53
"""References stay below this value, because the npm client parses them as JavaScript numbers."""

ServiceName = tuple[str, str]
"""A namespace and a grouped service name."""

ReadList = Callable[[str, str, tuple[str, ...]], answers.InstancesAnswer]
"""Returns the instances for a namespace, a grouped name and a selection of clusters."""

Recipient = tuple[ServiceName, Subscriber]


class Unacknowledged(Struct, frozen=True):
    """A push that awaits its acknowledgment. At `due`, it is resent, or dropped if it was a resend."""

    recipient: Recipient
    push: events.Push
    due: float
    is_resend: bool = False


class PushService(Struct):
    """Tracks this node's subscribers and their pushes. Times are wall-clock seconds."""

    _effects: EffectBuffer
    _timings: Timings
    _subscribers_max: int
    _switches: SwitchState
    _subscribers: dict[ServiceName, dict[Subscriber, float]] = field(default_factory=dict)
    """For each service, the time of each subscriber's last request."""
    subscriber_count: int = 0
    due: float | None = None
    """The next time at which something must be pushed, resent or swept."""
    # All entries have the same delay, so the insertion order of the next two dicts is also their due order.
    _push_due: dict[ServiceName, float] = field(default_factory=dict)
    _unacknowledged: dict[int, Unacknowledged] = field(default_factory=dict)
    _latest_refs: dict[Recipient, int] = field(default_factory=dict)
    _sweep_due: float | None = None
    _last_ref: int = 0

    def subscribe(self, namespace: str, service: str, subscriber: Subscriber, now: float) -> bool:
        """Add or renew a subscription. Return whether the client will receive pushes."""
        if not (subscriber.supports_push and self._switches.current.push_enabled):
            return False
        subscribers = self._subscribers.setdefault((namespace, service), {})
        if subscriber not in subscribers and self.subscriber_count >= self._subscribers_max:
            self._effects.log("warning", "subscribers_max", refused=f"{subscriber.ip}:{subscriber.port}")
            return False
        if subscriber not in subscribers:
            self.subscriber_count += 1
        subscribers[subscriber] = now
        if self._sweep_due is None:
            self._sweep_due = now + 2 * self._switches.push_cache_s
            self._update_due()
        return True

    def reset(self) -> None:
        """Drop all subscriptions and pushes. References remain unique."""
        for table in (self._subscribers, self._push_due, self._unacknowledged, self._latest_refs):
            table.clear()
        self._sweep_due = self.due = None
        self.subscriber_count = 0

    def schedule_changes(self, effects: Iterable[events.NodeEffect], now: float) -> None:
        """Schedule a push for each subscribed service that these effects have changed."""
        for effect in effects:
            if isinstance(effect, events.Notify) and (is_ephemeral(effect.key) or is_persistent(effect.key)):
                name = (namespace_of(effect.key), service_of(effect.key))
                if self._subscribers.get(name):
                    self._push_due.setdefault(name, now + self._timings.push_delay_s)
                    self._update_due()

    def on_ack(self, ack: events.PushAcked) -> None:
        """Mark a push as acknowledged. An unknown reference is ignored.

        Nacos also compares the IP address. Here, the reference is unique by itself, and a local client that
        gives its public address may acknowledge from the loopback address.
        """
        sent = self._unacknowledged.get(ack.ref)
        if sent is not None and ack.port == sent.push.subscriber.port:
            self._forget(sent)
            self._update_due()

    def _update_due(self) -> None:
        oldest = next((sent.due for sent in self._unacknowledged.values()), None)
        self.due = earliest(self._sweep_due, next(iter(self._push_due.values()), None), oldest)

    def advance(self, now: float, read_list: ReadList) -> None:
        """Send the pushes and resends that are due, and remove lapsed subscriptions."""
        for name in [name for name, due in self._push_due.items() if due <= now]:
            del self._push_due[name]
            for subscriber in self.active_subscribers(name, now):
                self._push(name, subscriber, read_list, now)
        for sent in [sent for sent in self._unacknowledged.values() if sent.due <= now]:
            self._resend(sent, now)
        if self._sweep_due is not None and now >= self._sweep_due:
            self._sweep(now)
        self._update_due()

    def _push(self, name: ServiceName, subscriber: Subscriber, read_list: ReadList, now: float) -> None:
        listed = read_list(*name, split_commas(subscriber.clusters))
        previous_ref = self._latest_refs.get((name, subscriber))
        if previous_ref is not None:
            self._forget(self._unacknowledged[previous_ref])
        self._last_ref = max(int(now * 1e9), self._last_ref + 1)  # A timestamp in nanoseconds, made unique.
        push = events.Push(ref=self._last_ref % REF_MODULUS, subscriber=subscriber, listed=listed)
        self._send((name, subscriber), push, now, is_resend=False)

    def _resend(self, sent: Unacknowledged, now: float) -> None:
        """Resend a push, or drop it after its resend. As in Nacos, the subscription may have lapsed."""
        self._forget(sent)
        (_, service), subscriber = sent.recipient
        event = "push_not_acknowledged" if sent.is_resend else "push_again"
        address = f"{subscriber.ip}:{subscriber.port}"
        self._effects.log("info", event, to=address, service=service, ref=sent.push.ref)
        if not sent.is_resend:
            self._send(sent.recipient, sent.push, now, is_resend=True)

    def _send(self, recipient: Recipient, push: events.Push, now: float, *, is_resend: bool) -> None:
        due = now + self._timings.push_ack_timeout_s
        self._unacknowledged[push.ref] = Unacknowledged(recipient, push, due, is_resend)
        self._latest_refs[recipient] = push.ref
        self._effects.add(push)

    def _forget(self, sent: Unacknowledged) -> None:
        del self._unacknowledged[sent.push.ref]
        del self._latest_refs[sent.recipient]

    def active_subscribers(self, name: ServiceName, now: float) -> list[Subscriber]:
        """Return the subscribers that have not lapsed, in the order in which they subscribed."""
        subscribers = self._subscribers.get(name, {}) if self._switches.current.push_enabled else {}
        return [
            subscriber
            for subscriber, requested_at in subscribers.items()
            if now - requested_at <= self._switches.push_cache_s
        ]

    def _sweep(self, now: float) -> None:
        for name in list(self._subscribers):
            active = self.active_subscribers(name, now)
            self._subscribers[name] = {
                subscriber: self._subscribers[name][subscriber] for subscriber in active
            }
            if not active:
                del self._subscribers[name]
        self.subscriber_count = sum(map(len, self._subscribers.values()))
        self._sweep_due = now + 2 * self._switches.push_cache_s if self._subscribers else None
