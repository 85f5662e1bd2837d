"""Sends service statuses to Nacos servers, so that they learn the health of ephemeral instances (R15)."""

from collections.abc import Sequence
from functools import partial

from msgspec import Struct, field

from cutheal.nodecore.core import members
from cutheal.nodecore.core.effect_buffer import EffectBuffer
from cutheal.nodecore.core.model import events, messages
from cutheal.nodecore.core.model.datum_keys import namespace_of, service_of
from cutheal.nodecore.core.replica import Replica

ROUNDS = 3
"""A service is included until this many rounds after it was unhealthy or pulled, as messages get lost."""


class ServiceStatusReporter(Struct):
    """Reports the services whose health a Nacos server may have wrong.

    When a Nacos 1.4 server pulls a list, it keeps its own health flags. Only a service status makes it fetch
    the health. The server sends its own status every 5 s, and this node replies to each one unless the
    previous reply is still in flight.

    The server fetches the health of every service in the reply, so the reply has only the services that
    recently had unhealthy instances or were pulled.
    """

    _effects: EffectBuffer
    _replica: Replica
    _members: members.MemberTable
    _timeout_s: float
    """The timeout of one message, in wall-clock seconds."""
    _rounds_left: dict[str, dict[str, int]] = field(default_factory=dict)
    """For each member, the remaining rounds for each key."""
    _in_flight: dict[str, int] = field(default_factory=dict)
    """The number of messages in flight to each member."""

    def on_service_status(self, member: str) -> None:
        """Reply to a Nacos server's status with this node's own."""
        if self._in_flight.get(member, 0):
            return
        by_namespace: dict[str, list[tuple[str, str]]] = {}
        for key in self._keys_to_report(member):
            checksum = self._replica.store.checksum(key) or ""
            by_namespace.setdefault(namespace_of(key), []).append((service_of(key), checksum))
        self._in_flight[member] = len(by_namespace)
        for namespace, checksums in by_namespace.items():
            message = messages.ServiceStatus(namespace=namespace, checksums=tuple(checksums))
            callback = partial(self._on_sent, member)
            self._effects.call_peer(member, message, callback, events.Lane.CONTROL, self._timeout_s)

    def on_pulled(self, keys: Sequence[str]) -> None:
        """Report these services next, to every server, because a pull does not name its sender.

        A partitioned server marks clients unhealthy that this node has only ever seen healthy. The only sign
        of that is that the server keeps pulling their list.
        """
        for rounds_left in self._rounds_left.values():
            rounds_left.update(dict.fromkeys(keys, ROUNDS))

    def _on_sent(self, member: str, _outcome: events.CallOutcome, _now: float) -> None:
        """Count a message as finished. A lost one is repeated after the member's next status."""
        self._in_flight[member] -= 1

    def reset(self) -> None:
        """Forget which services were unhealthy or pulled."""
        self._rounds_left.clear()

    def _keys_to_report(self, member: str) -> list[str]:
        before = self._rounds_left.get(member, {})
        rounds: dict[str, int] = {}
        for key in self._replica.store.owned_keys(self._members.owns):
            rounds_left = ROUNDS if self._has_unhealthy_instances(key) else before.get(key, 0) - 1
            if rounds_left > 0:
                rounds[key] = rounds_left
        self._rounds_left[member] = rounds
        return list(rounds)

    def _has_unhealthy_instances(self, key: str) -> bool:
        stored = self._replica.instances(key)
        return stored is not None and not all(instance.healthy for instance in stored.instances)
