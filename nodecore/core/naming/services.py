"""The catalog of services: their metadata, and a combined view of their instances (R25, R26).

A service exists if it has metadata or an instance list, even an empty one. Changing the metadata never
affects an instance list. With CP, the metadata is what this node has applied from the log. Without CP, it is
local to this node.
"""

from collections.abc import Iterable

from msgspec import Struct, field
from msgspec.structs import replace

from cutheal.nodecore import errors
from cutheal.nodecore.core import members
from cutheal.nodecore.core.distro.sync import SyncSender
from cutheal.nodecore.core.effect_buffer import EffectBuffer
from cutheal.nodecore.core.model import answers, events, operations
from cutheal.nodecore.core.model.datum_keys import ephemeral_key, namespace_of, persistent_key, service_of
from cutheal.nodecore.core.model.records import Instances, Service
from cutheal.nodecore.core.model.versioned_list import EMPTY_LIST
from cutheal.nodecore.core.nacos_checksum import instances_checksum
from cutheal.nodecore.core.persistent.persistent_view import PersistentView
from cutheal.nodecore.core.replica import Replica

ServiceOperation = operations.ServiceWrite | operations.GetService | operations.ReadServices

NO_CP = "persistent data is served by the CP protocol, and this node has none: start it with --raft-port"
"""The reason that a node without CP gives when it refuses an operation on persistent data."""


class ServiceCatalog(Struct):
    """Combines the ephemeral instances from Distro with the persistent instances and metadata from CP."""

    _effects: EffectBuffer
    _replica: Replica
    _persistent_view: PersistentView
    _members: members.MemberTable
    _sync: SyncSender
    _deletes_everywhere: bool
    """Whether a delete is replicated even from a node that does not own the service (`corrected` profile)."""
    metadata: dict[tuple[str, str], Service] = field(default_factory=dict)
    """The metadata by namespace and grouped name."""

    def ephemeral(self, namespace: str, service: str) -> Instances | None:
        """Return a service's ephemeral instances, or None if it has no such list."""
        return self._replica.instances(ephemeral_key(namespace, service))

    def persistent(self, namespace: str, service: str) -> Instances | None:
        """Return a service's persistent instances, or None if it has no such list."""
        return self._persistent_view.get(persistent_key(namespace, service))

    def instances(self, namespace: str, service: str) -> Instances | None:
        """Return all instances of a service, or None if it has neither list."""
        ephemeral, persistent = self.ephemeral(namespace, service), self.persistent(namespace, service)
        if ephemeral is None or persistent is None:
            return ephemeral or persistent
        return Instances((*ephemeral.instances, *persistent.instances))

    def checksum(self, namespace: str, service: str) -> str:
        """Return the checksum of all instances. Without persistent ones, it equals Distro's checksum."""
        if self.persistent(namespace, service):
            return instances_checksum(self.instances(namespace, service) or Instances())
        return self._replica.store.checksum(ephemeral_key(namespace, service)) or ""

    def names(self) -> list[tuple[str, str]]:
        """Return the namespace and grouped name of every service, sorted."""
        keys = (*self._replica.store.sorted_keys(), *self._persistent_view.sorted_keys())
        with_lists = {(namespace_of(key), service_of(key)) for key in keys}
        return sorted(with_lists | self.metadata.keys())

    def execute(self, operation: ServiceOperation, now: float) -> answers.Answer:
        """Execute a service operation on this node. These operations are never forwarded (R25)."""
        match operation:
            case operations.PutService(service=service, is_new=is_new):
                return self._put(service, is_new=is_new)
            case operations.SetChecks(service=name):
                return answers.RefusedAnswer(errors.NotImplementedYet.status, f"{name}: {NO_CP}")
            case operations.GetService(namespace=namespace, service=name):
                return self.get(operation, self.metadata.get((namespace, name)))
            case operations.DeleteService():
                return self._delete(operation, now)
            case operations.ReadServices():
                return operations.ServicesAnswer(tuple(self._views(operation)))

    def exists(self, namespace: str, name: str) -> bool:
        """Return whether a service has metadata or an instance list on this node."""
        return (namespace, name) in self.metadata or self.instances(namespace, name) is not None

    def get(self, operation: operations.GetService, metadata: Service | None) -> answers.Answer:
        """Return a service with the given metadata, or the defaults, and the clusters known to this node."""
        namespace, name = operation.namespace, operation.service
        instances = self.instances(namespace, name)
        if metadata is None and instances is None:
            return answers.RefusedAnswer(404, f"service {name} is not found!")
        return _with_clusters(metadata or Service(namespace=namespace, name=name), instances or Instances())

    def apply_metadata(self, key: str, metadata: Service | None) -> bool:
        """Store metadata that CP has applied, or remove it for None.

        Return whether the checks have changed.
        """
        full_name = (namespace_of(key), service_of(key))
        before = self.metadata.get(full_name)
        if before == metadata:
            return False
        if metadata is None:
            del self.metadata[full_name]
        else:
            self.metadata[full_name] = metadata
        change = events.KeyChange.CHANGE if metadata is not None else events.KeyChange.DELETE
        self._effects.add(events.Notify(key, change, metadata))
        old_checks = before.checks if before else ()
        new_checks = metadata.checks if metadata else ()
        return old_checks != new_checks

    def metadata_of(self, namespace: str, name: str) -> Service:
        """Return a service's metadata, or the defaults if it has none."""
        return self.metadata.get((namespace, name)) or Service(namespace=namespace, name=name)

    def metadata_for_key(self, key: str) -> Service:
        """Return the metadata of the service that a key belongs to."""
        return self.metadata_of(namespace_of(key), service_of(key))

    def delete_ephemeral_list(self, operation: operations.DeleteService, now: float) -> None:
        """Delete a service's ephemeral instances (R25, R26).

        The delete is replicated only if this node is responsible, or under the `corrected` profile.
        """
        key = ephemeral_key(operation.namespace, operation.service)
        if self._deletes_everywhere or self._members.owns(operation.service):
            self._replica.delete(key, now)
            self._sync.enqueue(key, events.KeyChange.DELETE, now)
        else:
            # There is no tombstone, so verification restores the list.
            self._replica.store_list(key, EMPTY_LIST, now)
            self._effects.log("info", "delete_not_replicated", key=key)

    def reset(self) -> None:
        """Remove all metadata."""
        self.metadata.clear()

    def _put(self, service: Service, *, is_new: bool) -> answers.Answer:
        name = service.name
        exists = self.exists(service.namespace, name)
        if is_new and exists:
            return answers.RefusedAnswer(400, f"specified service already exists, serviceName : {name}")
        if not is_new and not exists:
            return answers.RefusedAnswer(400, f"service {name} not found!")
        self.metadata[service.namespace, name] = service
        return answers.Done()

    def _delete(self, operation: operations.DeleteService, now: float) -> answers.Answer:
        namespace, name = operation.namespace, operation.service
        if not self.exists(namespace, name):
            return answers.RefusedAnswer(400, f"specified service not exist, serviceName : {name}")
        self.metadata.pop((namespace, name), None)
        self.delete_ephemeral_list(operation, now)
        return answers.Done()

    def _views(self, query: operations.ReadServices) -> Iterable[operations.ServiceView]:
        names = self.names()
        if query.namespace is not None and query.service is not None:
            names = [(query.namespace, query.service)] if self.exists(query.namespace, query.service) else []
        for namespace, name in names:
            if query.namespace in (None, namespace):
                instances = self.instances(namespace, name) or Instances()
                yield operations.ServiceView(
                    service=_with_clusters(self.metadata_of(namespace, name), instances),
                    instances=instances.instances,
                    responsible=self._members.owns(name),
                    checksum=self.checksum(namespace, name),
                )


def _with_clusters(service: Service, instances: Instances) -> Service:
    """Return a service with the names of all clusters that have check settings or instances."""
    clusters = {checks.name for checks in service.checks}
    clusters.update(instance.cluster for instance in instances.instances)
    return replace(service, clusters=tuple(sorted(clusters)))
