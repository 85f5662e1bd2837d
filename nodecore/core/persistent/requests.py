"""Translates client operations into requests to the CP protocol, and its results into answers."""

from typing import Any, assert_never

from msgspec import Struct
from msgspec.structs import replace

from cutheal.nodecore.core.model import answers, commands, operations, records
from cutheal.nodecore.core.model.commands import CommandKind, LogCommand
from cutheal.nodecore.core.model.datum_keys import SWITCH_KEY, is_persistent, metadata_key, persistent_key
from cutheal.nodecore.core.model.operations import ChangeMetadata, GetService, PatchInstance, RegisterInstance
from cutheal.nodecore.core.model.records import Instance, Instances, Service
from cutheal.nodecore.core.parts import NodeParts


class PersistentRequests(Struct):
    """Decides which operations need the CP protocol, and completes them once it has answered.

    A CP operation never affects an ephemeral list, with one exception: after a service is deleted, the node
    that the client contacted also deletes its ephemeral instances (R25, R26).
    """

    _parts: NodeParts

    def prepare(self, operation: operations.ClientOperation) -> answers.Answer | None:  # noqa: PLR0911 - one return per kind
        """Return the CP request for an operation, or an immediate answer.

        Return None if CP is not involved.
        """
        if isinstance(operation, operations.ServiceWrite):
            return self._prepare_service_write(operation)
        match operation:
            case RegisterInstance() | operations.DeregisterInstance() | PatchInstance() | ChangeMetadata():
                return self._prepare_instance_write(operation)
            case operations.Beat(instance=Instance(ephemeral=False)):
                return answers.RefusedAnswer(400, "a persistent instance uses health checks, not heartbeats")
            case operations.SetHealth():
                return self._parts.health_replicator.set_by_operator(operation)
            case operations.ChangeSwitches(local_only=False):
                return _prepare_switch_change(operation)
            case operations.GetInstance() | GetService():
                return self._prepare_read(operation)
            case _:
                return None

    def complete(self, completion: operations.CpCompleted, now: float) -> answers.Answer:
        """Return the client's answer after the CP protocol has executed the request."""
        operation, value = completion.operation, completion.value
        match operation:
            case operations.GetInstance():
                return self._parts.instances.get_persistent(operation, value)
            case GetService():
                return self._parts.services.get(operation, value if isinstance(value, Service) else None)
            case ChangeMetadata():
                return value if isinstance(value, Instances) else Instances()
            case operations.DeleteService():
                self._parts.services.delete_ephemeral_list(operation, now)
                return answers.Done()
            case _:
                return answers.Done()

    def _prepare_instance_write(self, operation: operations.ListWrite) -> answers.Answer | None:
        if self._is_ephemeral(operation):
            return None
        key = persistent_key(operation.namespace, operation.service)
        if not is_persistent(key):
            message = f"namespaceId {operation.namespace} cannot hold persistent instances: use another one"
            return answers.RefusedAnswer(400, message)
        if isinstance(operation, PatchInstance) and "healthy" in dict(operation.new_values):
            message = "cannot patch healthy: health checks decide it for a persistent instance"
            return answers.RefusedAnswer(400, message)
        return answers.CpRequired(_instances_command(operation, key), operation)

    def _is_ephemeral(self, operation: operations.ListWrite) -> bool:
        match operation:
            case (
                RegisterInstance(is_ephemeral_explicit=False)
                | operations.DeregisterInstance(is_ephemeral_explicit=False)
            ):
                return self._parts.switches.current.default_instance_ephemeral
            case RegisterInstance(instance=instance):
                return instance.ephemeral
            case PatchInstance(ephemeral=None):
                listed = self._parts.services.persistent(operation.namespace, operation.service)
                has_persistent = listed is not None and listed.find(operation.identity) is not None
                return self._has_ephemeral_instance(operation) or not has_persistent
            case operations.DeregisterInstance() | PatchInstance() | ChangeMetadata():
                return operation.ephemeral is not False

    def _has_ephemeral_instance(self, operation: PatchInstance | operations.GetInstance) -> bool:
        ephemeral = self._parts.services.ephemeral(operation.namespace, operation.service) or Instances()
        return ephemeral.find(operation.identity) is not None

    def _prepare_service_write(self, operation: operations.ServiceWrite) -> answers.CpRequired:
        if isinstance(operation, operations.PutService):
            kind = CommandKind.CREATE if operation.is_new else CommandKind.UPDATE
            record = operation.service
        else:
            checks = (operation.checks,) if isinstance(operation, operations.SetChecks) else ()
            kind = CommandKind.SET_CHECKS if checks else CommandKind.DELETE
            record = Service(namespace=operation.namespace, name=operation.service, checks=checks)
        key = metadata_key(record.namespace, record.name)
        has_ephemeral_list = self._parts.services.ephemeral(record.namespace, record.name) is not None
        payload = None if kind is CommandKind.DELETE else record
        command = LogCommand(commands.METADATA_GROUP, key, kind, payload, listed=has_ephemeral_list)
        return answers.CpRequired(command, operation)

    def _prepare_read(self, operation: operations.GetInstance | GetService) -> answers.Answer | None:
        """Read a record through the CP protocol, unless the client accepts a stale read."""
        if isinstance(operation, GetService):
            if operation.consistency is operations.Consistency.STALE:
                return None
            key = metadata_key(operation.namespace, operation.service)
            return answers.CpRequired(commands.Query(key), operation)
        if operation.ephemeral or (operation.ephemeral is None and self._has_ephemeral_instance(operation)):
            return None
        key = persistent_key(operation.namespace, operation.service)
        if not is_persistent(key):  # The key would be that of another namespace's ephemeral list.
            return self._parts.instances.get_persistent(operation, None)
        if operation.consistency is operations.Consistency.STALE:
            applied = self._parts.services.persistent(operation.namespace, operation.service)
            return self._parts.instances.get_persistent(operation, applied)
        return answers.CpRequired(commands.Query(key), operation)


def _prepare_switch_change(operation: operations.ChangeSwitches) -> answers.CpRequired:
    changes: dict[str, Any] = dict(operation.changes)
    record = records.SwitchDomain(**changes)
    fields = tuple(sorted(changes))
    command = LogCommand(commands.SWITCH_GROUP, SWITCH_KEY, CommandKind.PUT, record, fields)
    return answers.CpRequired(command, operation)


def _instances_command(operation: operations.ListWrite, key: str) -> LogCommand:
    """Return the command for a write. It includes only the fields that the write needs."""
    service = operation.service
    fields: tuple[str, ...] = ()
    match operation:
        case RegisterInstance(instance=instance):
            kind, instances = CommandKind.REGISTER, [replace(instance, ephemeral=False)]
        case operations.DeregisterInstance():
            kind, instances = CommandKind.DEREGISTER, [_instance_with(service, operation.identity)]
        case PatchInstance():
            changes = dict(operation.new_values)
            kind, instances = CommandKind.PATCH, [_instance_with(service, operation.identity, **changes)]
            fields = tuple(sorted(changes))
        case ChangeMetadata():
            kind = CommandKind.REMOVE_METADATA if operation.remove else CommandKind.SET_METADATA
            # A change to all instances has one placeholder instance, which carries the metadata.
            identities = operation.instances or (("", 0, ""),)
            instances = [
                _instance_with(service, identity, metadata=operation.metadata) for identity in identities
            ]
        case _:
            assert_never(operation)
    all_instances = isinstance(operation, ChangeMetadata) and operation.instances is None
    return LogCommand(commands.INSTANCES_GROUP, key, kind, Instances(tuple(instances)), fields, all_instances)


def _instance_with(service: str, identity: records.InstanceId, **fields: Any) -> Instance:
    ip, port, cluster = identity
    return Instance(ip=ip, port=port, service=service, cluster=cluster, ephemeral=False, **fields)
