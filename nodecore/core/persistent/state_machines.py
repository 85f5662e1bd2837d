"""The replicated state machines of the three CP groups: instance lists, services and switches."""

from collections.abc import Iterable

from msgspec.structs import replace

from cutheal.nodecore.core.model import commands, records
from cutheal.nodecore.core.model.commands import Applied, CommandKind, CommandOutcome, LogCommand, Rejected
from cutheal.nodecore.core.model.datum_keys import (
    SWITCH_KEY,
    is_metadata,
    is_persistent,
    namespace_of,
    persistent_key,
    service_of,
)
from cutheal.nodecore.core.model.records import Instances, Record, Service
from cutheal.nodecore.core.store import canonical


class GroupRecords[R: (Instances, Service, commands.ChangedSwitches)]:
    """The records of one group by key. They depend only on the sequence of applied commands."""

    record_type: type[R]

    def __init__(self) -> None:
        self._records: dict[str, R] = {}

    def get(self, key: str) -> R | None:
        """Return the record under a key, or None if there is none."""
        return self._records.get(key)

    def records(self) -> tuple[tuple[str, commands.GroupRecord], ...]:
        """Return a snapshot of all records, sorted by key."""
        return tuple(sorted(self._records.items()))

    def restore(self, records: Iterable[tuple[str, commands.GroupRecord]]) -> None:
        """Replace all records with those of a snapshot."""
        self._records = {key: value for key, value in records if isinstance(value, self.record_type)}

    def remove(self, key: str) -> Applied:
        """Remove a key. It is not an error if the key does not exist."""
        if self._records.pop(key, None) is None:
            return Applied()
        return Applied(changed=((key, None),))

    def _store(self, key: str, record: R, value: Record | None = None) -> Applied:
        self._records[key] = record
        return Applied(changed=((key, record),), value=value)


_PATCHED_FIELDS = (*(name for name in records.PATCHABLE_FIELDS if name != "healthy"), "said_healthy")
"""The fields that a PATCH command may set. Checks decide `healthy`, and an operator sets `said_healthy`."""


class PersistentLists(GroupRecords[Instances]):
    """The persistent instances of all services, with each list in canonical order.

    Check results are not stored here. A list has only the health that a registration or an operator has set.
    """

    group = commands.INSTANCES_GROUP
    record_type = Instances

    def apply(self, command: LogCommand) -> CommandOutcome:  # noqa: PLR0911 - one return per kind
        """Apply a command to the list under its key."""
        if not is_persistent(command.key):
            return Rejected(400, f"{command.key} is not a key of persistent instances")
        if command.kind is CommandKind.REMOVE:
            return self.remove(command.key)
        given = command.record
        if not isinstance(given, Instances):
            return Rejected(400, f"{command.key}: expected an instance list")
        given = Instances(tuple(replace(instance, ephemeral=False) for instance in given.instances))
        match command.kind:
            case CommandKind.PUT:
                return self._store(command.key, canonical(given))
            case CommandKind.REGISTER:
                return self._register(command.key, given)
            case CommandKind.DEREGISTER:
                return self._deregister(command.key, given)
            case CommandKind.PATCH:
                return self._patch(command, given)
            case CommandKind.SET_METADATA | CommandKind.REMOVE_METADATA:
                return self._change_metadata(command, given)
            case _:
                return Rejected(400, f"{command.kind} is not a command for instances")

    def _register(self, key: str, given: Instances) -> CommandOutcome:
        """Add instances. The health that an operator has set survives a new registration."""
        stored = self.get(key) or Instances()
        registered = []
        for instance in given.instances:
            earlier = stored.find(instance.identity)
            registered.append(replace(instance, said_healthy=earlier.said_healthy if earlier else None))
        return self._put(key, registered)

    def _deregister(self, key: str, given: Instances) -> CommandOutcome:
        """Remove instances. As in Nacos, an empty list remains, and so does the service."""
        if self.get(key) is None:
            return Applied()
        return self._change(key, {instance.identity: None for instance in given.instances})

    def _patch(self, command: LogCommand, given: Instances) -> CommandOutcome:
        listed = self.get(command.key) or Instances()
        found = filter(None, (listed.find(instance.identity) for instance in given.instances))
        stored = {instance.identity: instance for instance in found}
        missing = next((instance for instance in given.instances if instance.identity not in stored), None)
        if missing is not None:
            location = (
                f"{missing.ip}:{missing.port} in cluster {missing.cluster} of {service_of(command.key)}"
            )
            return Rejected(400, f"instance not found: {location}")
        names = [name for name in _PATCHED_FIELDS if name in command.fields]
        patched = [
            replace(stored[instance.identity], **{name: getattr(instance, name) for name in names})
            for instance in given.instances
        ]
        return self._put(command.key, patched)

    def _change_metadata(self, command: LogCommand, given: Instances) -> CommandOutcome:
        """Change the metadata of the instances that exist, and return them as the result."""
        stored = self.get(command.key)
        if stored is None:
            return Rejected(404, f"no service {service_of(command.key)} found!")
        changes = {instance.identity: instance.metadata for instance in given.instances}
        if command.all_instances:
            metadata = given.instances[0].metadata if given.instances else ()
            changes = {instance.identity: metadata for instance in stored.instances}
        remove = command.kind is CommandKind.REMOVE_METADATA
        changed = tuple(
            instance.with_metadata_changed(changes[instance.identity], remove=remove)
            for instance in stored.instances
            if instance.identity in changes
        )
        return self._put(command.key, changed, Instances(changed))

    def _put(self, key: str, instances: Iterable[records.Instance], value: Record | None = None) -> Applied:
        return self._change(key, {instance.identity: instance for instance in instances}, value)

    def _change(self, key: str, changes: records.InstanceChanges, value: Record | None = None) -> Applied:
        changed = (self.get(key) or Instances()).with_changes(changes)
        return replace(self._store(key, changed, value), instances=tuple(changes))


class ServiceRecords(GroupRecords[Service]):
    """The metadata of all services.

    A single log entry deletes a service and its persistent instances. In Nacos, each node writes a second
    entry when it applies the first, so losing the leader can leave half of a service behind.
    """

    group = commands.METADATA_GROUP
    record_type = Service

    def __init__(self, lists: PersistentLists) -> None:
        super().__init__()
        self._lists = lists

    def apply(self, command: LogCommand) -> CommandOutcome:  # noqa: PLR0911 - one return per kind
        """Apply a command to the service under its key."""
        if not is_metadata(command.key):
            return Rejected(400, f"{command.key} is not a key of a service's metadata")
        if command.kind is CommandKind.REMOVE:
            return self.remove(command.key)
        if command.kind is CommandKind.DELETE:
            return self._delete(command)
        given = command.record
        if not isinstance(given, Service):
            return Rejected(400, f"{command.key}: expected the metadata of a service")
        match command.kind:
            case CommandKind.PUT:
                return self._store_service(command.key, given)
            case CommandKind.CREATE:
                return self._create(command, given)
            case CommandKind.UPDATE | CommandKind.SET_CHECKS:
                return self._change(command, given)
            case _:
                return Rejected(400, f"{command.kind} is not a command for services")

    def _create(self, command: LogCommand, given: Service) -> CommandOutcome:
        if self._exists(command):
            return Rejected(400, f"specified service already exists, serviceName : {given.name}")
        return self._store_service(command.key, given)

    def _change(self, command: LogCommand, given: Service) -> CommandOutcome:
        if not self._exists(command):
            return Rejected(400, f"service {given.name} not found!")
        key = command.key
        stored = self._records.get(key) or Service(namespace=namespace_of(key), name=service_of(key))
        if command.kind is CommandKind.UPDATE:
            threshold, metadata = given.protect_threshold, given.metadata
            return self._store_service(key, replace(stored, protect_threshold=threshold, metadata=metadata))
        checks = {cluster_checks.name: cluster_checks for cluster_checks in (*stored.checks, *given.checks)}
        sorted_checks = tuple(checks[name] for name in sorted(checks))
        return self._store_service(key, replace(stored, checks=sorted_checks))

    def _delete(self, command: LogCommand) -> CommandOutcome:
        name = service_of(command.key)
        if not self._exists(command):
            return Rejected(400, f"specified service not exist, serviceName : {name}")
        list_removal = self._lists.remove(persistent_key(namespace_of(command.key), name))
        metadata_removal = self.remove(command.key)
        return Applied(changed=list_removal.changed + metadata_removal.changed)

    def _exists(self, command: LogCommand) -> bool:
        lists_key = persistent_key(namespace_of(command.key), service_of(command.key))
        return command.listed or command.key in self._records or self._lists.get(lists_key) is not None

    def _store_service(self, key: str, service: Service) -> Applied:
        return self._store(key, replace(service, clusters=()))


class SwitchRecord(GroupRecords[commands.ChangedSwitches]):
    """The single record of the switches that were changed for all nodes.

    It stores only the changed fields, because the defaults depend on each node's time scale.
    """

    group = commands.SWITCH_GROUP
    record_type = commands.ChangedSwitches

    def apply(self, command: LogCommand) -> CommandOutcome:
        """Change the named fields. REMOVE restores each node's defaults."""
        if command.key != SWITCH_KEY:
            return Rejected(400, f"{command.key} is not {SWITCH_KEY}")
        if command.kind is CommandKind.REMOVE:
            self.remove(SWITCH_KEY)
            return Applied(changed=((SWITCH_KEY, None),))
        given = command.record
        if command.kind is not CommandKind.PUT or not isinstance(given, records.SwitchDomain):
            return Rejected(400, f"{command.kind}: expected a put of switches")
        all_fields = records.SwitchDomain.__struct_fields__
        changed_fields = [name for name in all_fields if name in command.fields or not command.fields]
        before = self.get(SWITCH_KEY) or commands.ChangedSwitches()
        values = {name: getattr(given, name) for name in changed_fields}
        switches = replace(before.switches, **values)
        names = tuple(sorted({*before.names, *changed_fields}))
        return self._store(SWITCH_KEY, commands.ChangedSwitches(switches=switches, names=names))
