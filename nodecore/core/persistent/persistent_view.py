"""The persistent instances as clients see them: the replicated lists, combined with their current health."""

from collections.abc import Collection

from msgspec import Struct, field
from msgspec.structs import replace

from cutheal.nodecore.core.effect_buffer import EffectBuffer
from cutheal.nodecore.core.model import events, records
from cutheal.nodecore.core.model.records import InstanceId, Instances


class PersistentView(Struct):
    """The persistent lists that CP has applied, with the health that this node knows.

    Health comes from local checks or from the responsible node, and survives a new registration. In an
    unchecked cluster, it comes from the log alone, so it is the same on all nodes and after a restart.
    """

    _effects: EffectBuffer
    _lists: dict[str, Instances] = field(default_factory=dict)
    replicated: dict[str, Instances] = field(default_factory=dict)
    """The lists as they are in the state machine, without check results."""
    _checked: dict[str, dict[InstanceId, None]] = field(default_factory=dict)
    """The instances that have a check result. The others have the health from their registration."""

    def sorted_keys(self) -> list[str]:
        """Return the keys of all lists, sorted."""
        return sorted(self._lists)

    def get(self, key: str) -> Instances | None:
        """Return the list under a key, or None if there is none."""
        return self._lists.get(key)

    def find(self, key: str, identity: InstanceId) -> records.Instance | None:
        """Return an instance, or None if it does not exist."""
        return (self._lists.get(key) or Instances()).find(identity)

    def apply(
        self,
        key: str,
        record: Instances | None,
        unchecked: Collection[str],
        changed: Collection[InstanceId] | None = None,
    ) -> None:
        """Store a list that CP has applied, or remove it for None.

        `unchecked` names clusters without checks. `changed` may name the only instances that differ.
        """
        if record is None:
            self.replicated.pop(key, None)
            self._checked.pop(key, None)
            if self._lists.pop(key, None) is not None:
                self._effects.add(events.Notify(key, events.KeyChange.DELETE, None))
            return
        self.replicated[key] = record
        current = self._lists.get(key)
        changes: dict[InstanceId, records.Instance | None]
        if changed is None or current is None:
            current = current or Instances()
            changes = {instance.identity: None for instance in current.instances}
            changes |= {instance.identity: instance for instance in record.instances}
        else:
            changes = {identity: record.find(identity) for identity in changed}
        checked = self._checked.setdefault(key, {})
        for identity, instance in changes.items():
            if instance is None:
                checked.pop(identity, None)
            elif instance.cluster not in unchecked:
                changes[identity] = replace(instance, healthy=(current.find(identity) or instance).healthy)
            elif instance.said_healthy is not None:
                changes[identity] = replace(instance, healthy=instance.said_healthy)
        self._store(key, current.with_changes(changes))

    def known_health(self, key: str) -> tuple[tuple[InstanceId, bool], ...]:
        """Return the health of those instances under a key that have a check result."""
        stored = self._lists.get(key) or Instances()
        checked = self._checked.get(key, {})
        return tuple(
            (instance.identity, instance.healthy)
            for instance in stored.instances
            if instance.identity in checked
        )

    def set_health(self, key: str, identity: InstanceId, *, healthy: bool) -> None:
        """Record a check result for an instance."""
        instance = self.find(key, identity)
        if instance is None:
            return
        self._checked[key][identity] = None
        self._store(key, self._lists[key].with_changes({identity: replace(instance, healthy=healthy)}))

    def _store(self, key: str, instances: Instances) -> None:
        if self._lists.get(key) is not instances:
            self._lists[key] = instances
            self._effects.add(events.Notify(key, events.KeyChange.CHANGE, instances))
