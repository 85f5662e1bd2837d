"""What a node makes of the lists of its own kind: it joins what was written, and weighs what was judged.

What was written needs no rule: of each instance the later write stays (`records.joined`). Whether a client
still beats is each side's own judgement, whichever of its registrations was the last, and silence proves
something only to who would have passed the beats on. Invariant: a node takes a client for silent only if the
responsible node says so and has been responsible, in this node's view, for as long as that silence lasts;
until then who knows the client alive is right.
"""

from functools import partial

from msgspec import Struct, field
from msgspec.structs import replace

from cutheal.nodecore.config import Timings
from cutheal.nodecore.core import agenda, members, store
from cutheal.nodecore.core.model import events, messages, records
from cutheal.nodecore.core.naming.instances import unhealthy_after_s


class ListMerging(Struct):
    """Takes versioned lists from other members."""

    _replica: store.Replica
    _members: members.Members
    _timings: Timings

    def take(self, source: str, lists: messages.Lists, now: float, *, asked: bool) -> None:
        """Merge what a member holds; `asked`: it is the answer to a question of our own."""
        for key, said in lists:
            self._merge(source, key, self._replica.not_late(key, said, asked=asked), now)

    def catch_up(self, source: str, lists: messages.Lists, settled: int, now: float) -> None:
        """Hold what a member holds that has settled without this node, and what was written since.

        Another node may have been left out too: it has to do the same before it is heard here again.
        """
        self._replica.keep_unsettled(dict(lists), settled, now)
        self.take(source, lists, now, asked=True)
        self._replica.clock.saw(settled)
        self._replica.settle(settled)
        self._members.doubt_all()

    def _merge(self, source: str, key: str, theirs: records.VersionedList, now: float) -> None:
        self._replica.clock.saw(theirs.written)
        ours = self._replica.versions(key)
        judged = {
            identity: self._judged(source, key, ours.entries[identity], entry, now)
            for identity, entry in theirs.entries.items()
            if identity in ours.entries
        }
        merged = records.joined(replace(ours, entries={**ours.entries, **judged}), theirs)
        # Who has not settled yet still tells of removals that this node has forgotten. Remembered again, they
        # would go round for ever: each node would learn them anew from the one that forgets them last.
        merged = records.without_removals(merged, self._replica.settled)
        if merged != ours:
            self._replica.store_list(key, merged, now)

    def _judged(
        self, source: str, key: str, ours: records.Entry, theirs: records.Entry, now: float
    ) -> records.Entry:
        """Return the later write of two, with the judgement of the client that this node shares."""
        later = theirs if theirs.version > ours.version else ours
        if ours == theirs or later.instance is None or None in (ours.instance, theirs.instance):
            return later
        silent_s = unhealthy_after_s(later.instance, self._timings)
        is_responsible = self._members.owner(records.service_of(key)) == source
        if now - self._members.agreed_since < silent_s or (later is theirs and not is_responsible):
            judge = max(ours, theirs, key=lambda entry: entry.health)
        elif is_responsible and ours.version == theirs.version:
            judge = theirs
        else:
            judge = later
        healthy = judge.instance is not None and judge.instance.healthy
        return replace(later, instance=replace(later.instance, healthy=healthy), expired=judge.expired)


ROUNDS = 3
"""How often a service is told after all its instances are well again: a lost answer is not the last word."""


class NacosMembers(Struct):
    """Tells each foreign member of the services that are, or just were, not all healthy (R15).

    A Nacos 1.4 server pulls a list whose checksum differs, and keeps its own idea of who is healthy: only a
    service status makes it ask. It sends its own every 5 s, and is told in return, at most once at a time.
    """

    _out: agenda.Outward
    _replica: store.Replica
    _members: members.Members
    _timeout_s: float
    """Real seconds for one message."""
    _rounds: dict[str, dict[str, int]] = field(default_factory=dict)
    _open: dict[str, int] = field(default_factory=dict)

    def heard(self, member: str) -> None:
        """A foreign member told us its statuses: tell it ours."""
        if self._open.get(member, 0):
            return
        by_namespace: dict[str, list[tuple[str, str]]] = {}
        for key in self._keys_to_tell(member):
            checksum = self._replica.store.checksum(key) or ""
            by_namespace.setdefault(records.namespace_of(key), []).append((records.service_of(key), checksum))
        self._open[member] = len(by_namespace)
        for namespace, checksums in by_namespace.items():
            message = messages.ServiceStatus(namespace=namespace, checksums=tuple(checksums))
            ended = partial(self._ended, member)
            self._out.call(member, message, ended, events.Lane.CONTROL, self._timeout_s)

    def _ended(self, member: str, _outcome: events.CallOutcome, _now: float) -> None:
        """Whether it arrived does not matter: the member asks again in a moment."""
        self._open[member] -= 1

    def forget_all(self) -> None:
        """No service was ever ill."""
        self._rounds.clear()

    def _keys_to_tell(self, member: str) -> list[str]:
        before = self._rounds.get(member, {})
        rounds: dict[str, int] = {}
        for key in self._replica.store.owned_keys(self._members.owns):
            left = ROUNDS if self._is_ill(key) else before.get(key, 0) - 1
            if left > 0:
                rounds[key] = left
        self._rounds[member] = rounds
        return list(rounds)

    def _is_ill(self, key: str) -> bool:
        stored = self._replica.instances(key)
        return stored is not None and not all(entry.healthy for entry in stored.instances)
