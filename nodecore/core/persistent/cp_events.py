"""Updates a node's components with the records that the CP protocol has applied or restored."""

from collections.abc import Collection

from cutheal.nodecore.core.model import commands, events
from cutheal.nodecore.core.model.datum_keys import (
    SWITCH_KEY,
    is_metadata,
    is_persistent,
    metadata_key,
    namespace_of,
    persistent_key,
    service_of,
)
from cutheal.nodecore.core.model.records import InstanceId, Instances, Service
from cutheal.nodecore.core.parts import NodeParts


def on_records_applied(parts: NodeParts, event: events.RecordsApplied, now: float) -> None:
    """Handle an applied command. It never affects an ephemeral list (R25)."""
    for key, record in event.changed:
        _apply_record(parts, key, record, now, event.instances)


def on_records_restored(parts: NodeParts, event: events.RecordsRestored, now: float) -> None:
    """Handle a restored snapshot of a group. Records that it lacks are removed."""
    keys_by_group = {
        commands.INSTANCES_GROUP: parts.persistent_view.sorted_keys(),
        commands.METADATA_GROUP: [metadata_key(*full_name) for full_name in parts.services.metadata],
        commands.SWITCH_GROUP: [SWITCH_KEY],
    }
    snapshot = dict(event.records)
    for key in sorted({*keys_by_group[event.group], *snapshot}):
        _apply_record(parts, key, snapshot.get(key), now)


def _apply_record(
    parts: NodeParts,
    key: str,
    record: commands.GroupRecord | None,
    now: float,
    instances: Collection[InstanceId] | None = None,
) -> None:
    if is_persistent(key):
        service = parts.services.metadata_for_key(key)
        listed = record if isinstance(record, Instances) else None
        parts.persistent_view.apply(key, listed, service.unchecked, instances)
        parts.health_checker.track(key, now, instances)
    elif key == SWITCH_KEY:
        changed = record if isinstance(record, commands.ChangedSwitches) else commands.ChangedSwitches()
        parts.switches.apply_cluster_wide(changed)
        parts.effects.log("info", "switches_applied", names=",".join(changed.names))
    elif is_metadata(key):
        checks_changed = parts.services.apply_metadata(key, record if isinstance(record, Service) else None)
        if not checks_changed:
            return
        list_key = persistent_key(namespace_of(key), service_of(key))
        # Turning checks on or off can change the health of the instances.
        _apply_record(parts, list_key, parts.persistent_view.replicated.get(list_key), now)
        parts.health_checker.restart(list_key, now)
