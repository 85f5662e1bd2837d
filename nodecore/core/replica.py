"""A node's replica of the ephemeral data, with the garbage collection of its tombstones.

A version number is *settled* once all members are known to have every write up to that number. Tombstones up
to a settled number are discarded, because no member can still send what they removed. `distro.verify`
establishes that agreement.
"""

from collections.abc import Iterable, Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from cutheal.nodecore.core.digests import DigestTable
from cutheal.nodecore.core.effect_buffer import EffectBuffer
from cutheal.nodecore.core.heartbeats import Heartbeats
from cutheal.nodecore.core.hybrid_clock import HybridClock
from cutheal.nodecore.core.model import events, records
from cutheal.nodecore.core.model.records import Instance, InstanceId, Instances
from cutheal.nodecore.core.model.versioned_list import (
    EMPTY_LIST,
    ZERO_VERSION,
    Entry,
    Version,
    VersionedList,
    without_tombstones,
    written_after,
)
from cutheal.nodecore.core.store import DatumStore


class Replica(Struct):
    """Holds the versioned lists, and keeps the store, the digests and the heartbeats in step with them.

    Every change goes through `store_list` or `_store_entries`, which notify listeners exactly once and in
    order (R7).
    """

    _effects: EffectBuffer
    store: DatumStore
    heartbeats: Heartbeats
    clock: HybridClock
    _merges_by_instance: bool
    """If False, a write replaces the service's whole list, as in Nacos, unless a merge is outstanding."""
    _merges_owed: list[str]
    """The members whose snapshots this node still has to merge (R14)."""
    _lists: dict[str, VersionedList] = field(default_factory=dict)
    _collectable_keys: dict[str, int] = field(default_factory=dict)
    """The keys that have tombstones or expired entries, with the number of entries that are not listed."""
    digests: DigestTable = field(default_factory=DigestTable)
    settled: int = 0
    """The version number up to which all members have every write."""
    settle_count: int = 0
    """Counts every settlement and collection. An answer requested before one may contain removed data."""
    _reset_number: int = 0
    """The highest version number at the last reset. Writes up to it are never accepted again."""

    def instances(self, key: str) -> Instances | None:
        """Return the list that clients see, or None if the service does not exist."""
        return self.store.get(key)

    def versions(self, key: str) -> VersionedList:
        """Return the versioned list under a key, which is empty if the key is unknown."""
        return self._lists.get(key, EMPTY_LIST)

    def all_versions(self) -> tuple[tuple[str, VersionedList], ...]:
        """Return a snapshot of all versioned lists, sorted by key."""
        return tuple((key, self._lists[key]) for key in sorted(self._lists))

    def write(self, key: str, instances: Iterable[Instance], now: float) -> None:
        """Add instances, replacing those with the same identities."""
        version = self.clock.next(now)
        written = {instance.identity: Entry(version, instance) for instance in instances}
        if self._merges_by_instance or self._merges_owed:
            self._store_entries(key, written, version, now)
            return
        # Deleting the list and writing it again at one version makes it override all earlier writes.
        rewritten = {
            identity: replace(entry, version=version)
            for identity, entry in self.versions(key).entries.items()
            if entry.is_listed
        }
        self.store_list(key, VersionedList(entries=rewritten | written, filled=version, deleted=version), now)

    def deregister(self, key: str, identity: InstanceId, now: float) -> None:
        """Write a tombstone for an instance, even if it has not reached this node yet."""
        current = self.versions(key)
        tombstone = Entry(self.clock.next(now), None)
        self._store_entries(key, {identity: tombstone}, current.filled, now)

    def replace_list(self, key: str, record: records.Record, now: float) -> None:
        """Replace a list with an unversioned one. The differences are recorded as new writes."""
        if not isinstance(record, Instances):
            return
        listed = self.instances(key)
        before = {instance.identity: instance for instance in (listed or Instances()).instances}
        after = {instance.identity: instance for instance in record.instances}
        if listed is not None and before == after:
            return
        version = self.clock.next(now)
        changed = {
            identity: Entry(version, after.get(identity))
            for identity in after | before
            if before.get(identity) != after.get(identity)
        }
        current = self.versions(key)
        self.store_list(key, replace(current, entries={**current.entries, **changed}, filled=version), now)

    def delete(self, key: str, now: float) -> None:
        """Delete a service and all its instances, including those that have not reached this node yet."""
        self.store_list(key, VersionedList(deleted=self.clock.next(now)), now)

    def update_liveness(self, key: str, changes: Mapping[InstanceId, Instance | None], now: float) -> None:
        """Change the health of instances, or expire those that map to None. Their versions stay the same."""
        current = self.versions(key)
        entries = {}
        for identity, instance in changes.items():
            before = current.entries[identity]
            entries[identity] = Entry(before.version, instance or before.instance, expired=instance is None)
        self._store_entries(key, entries, current.filled, now)

    def store_list(self, key: str, versions: VersionedList, now: float) -> None:
        """Store a versioned list and notify the listeners. A key of an unregistered type is ignored."""
        if self.store.resource_of(key) is None:
            return
        self._set_versions(key, versions, _count_unlisted(versions.entries.values()))
        if versions.exists and self.store.put(key, versions.listed_instances()):
            stored = self.instances(key) or Instances()
            self.heartbeats.track(key, stored, now)
            self._effects.add(events.Notify(key, events.KeyChange.CHANGE, stored))
        elif not versions.exists and self.store.remove(key):
            self.heartbeats.forget(key)
            self._effects.add(events.Notify(key, events.KeyChange.DELETE, None))
            self._effects.log("info", "service_removed", key=key)

    def _store_entries(
        self, key: str, entries: Mapping[InstanceId, Entry], filled: Version, now: float
    ) -> None:
        """Like `store_list`, for a list with these entries replaced. The other entries are not read."""
        current = self.versions(key)
        versions = replace(current, entries={**current.entries, **entries}, filled=filled)
        if not (current.exists and versions.exists):
            self.store_list(key, versions, now)
            return
        replaced = (current.entries[identity] for identity in entries if identity in current.entries)
        unlisted = self._collectable_keys.get(key, 0) - _count_unlisted(replaced)
        self._set_versions(key, versions, unlisted + _count_unlisted(entries.values()))
        changes = {
            identity: entry.instance if entry.is_listed else None for identity, entry in entries.items()
        }
        if self.store.change(key, changes):
            stored = self.instances(key) or Instances()
            self.heartbeats.track_changes(key, stored, changes, now)
            self._effects.add(events.Notify(key, events.KeyChange.CHANGE, stored))

    def _set_versions(self, key: str, versions: VersionedList, unlisted: int) -> None:
        if versions == EMPTY_LIST:
            self._lists.pop(key, None)
        else:
            self._lists[key] = versions
        self.digests.update(key, versions)
        if versions.deleted > ZERO_VERSION or unlisted:
            self._collectable_keys[key] = unlisted
        else:
            self._collectable_keys.pop(key, None)

    def without_stale_writes(self, key: str, versions: VersionedList, *, is_requested: bool) -> VersionedList:
        """Return a member's list without the writes that must not be accepted anymore.

        These are the writes from before the last reset. Unless this node has just requested the list, they
        also include settled writes: the message may have been delayed, and their tombstones may be gone by
        now.
        """
        limit = self._reset_number if is_requested else max(self._reset_number, self.settled)
        return written_after(limit, versions, self.versions(key)) if limit else versions

    def has_unsettled(self, number: int) -> bool:
        """Return whether settling up to `number` could have any effect."""
        return number > self.settled or bool(self._collectable_keys)

    def settle(self, number: int, *, drop_expired: bool = False) -> None:
        """Record that all members have every write up to `number`, and discard the tombstones up to it.

        `drop_expired` also discards expired entries, which is safe only if no member lists them anymore.
        """
        if number > self.settled:
            self.settled = number
            self.settle_count += 1
        for key in list(self._collectable_keys):
            current = self._lists[key]
            remaining = without_tombstones(current, number, drop_expired=drop_expired)
            if remaining != current:
                self.settle_count += 1
                self.store_list(key, remaining, 0.0)

    def drop_removed_elsewhere(self, theirs: Mapping[str, VersionedList], settled: int, now: float) -> None:
        """Drop the settled writes that a member's snapshot lacks.

        The other members have settled without this node, so they must have removed these writes and then
        discarded the tombstones.
        """
        for key, current in list(self._lists.items()):
            remaining = written_after(settled, current, theirs.get(key, EMPTY_LIST))
            if remaining != current:
                self.settle_count += 1
                self.store_list(key, remaining, now)

    def reset(self) -> None:
        """Remove every key, notify the listeners, and reject all earlier writes from now on."""
        self._reset_number = self.clock.max_number
        for key in list(self._lists):
            self.store_list(key, EMPTY_LIST, 0.0)


def _count_unlisted(entries: Iterable[Entry]) -> int:
    return sum(not entry.is_listed for entry in entries)
