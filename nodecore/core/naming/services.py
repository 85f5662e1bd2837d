"""Services: their metadata, and the view of all that this node knows (R25, R26).

Invariant: metadata never touch an instance list; without CP they act on this node alone, with it they are
what CP has applied here. A service exists here when it has metadata or an instance list, be it empty.
"""

from collections.abc import Iterable

from msgspec import Struct, field
from msgspec.structs import replace

from cutheal.nodecore import config, errors
from cutheal.nodecore.core import agenda, members, store
from cutheal.nodecore.core.distro.sync import Sync
from cutheal.nodecore.core.model import answers, commands, events, operations, records
from cutheal.nodecore.core.model.records import Instances, Service, ephemeral_key, namespace_of
from cutheal.nodecore.core.persistent.state_machines import Projection

ServiceOperation = operations.ServiceWrite | operations.GetService | operations.ReadServices

NO_CP = "persistent data is served by the CP protocol, and this node has none: start it with --raft-port"


class Services(Struct):
    """All services that this node knows, with their instances.

    Ephemeral ones come from the replica of Distro, persistent ones from what CP has applied here.
    """

    _out: agenda.Outward
    _replica: store.Replica
    _projection: Projection
    _members: members.Members
    _sync: Sync
    _deletes_everywhere: bool
    """The deletion of an ephemeral list travels whoever was asked (profile `corrected`)."""
    metadata: dict[tuple[str, str], Service] = field(default_factory=dict)
    """By namespace and grouped name."""

    def ephemeral(self, namespace: str, service: str) -> Instances | None:
        """Return the ephemeral instances of a service, None when it has no list of them."""
        return self._replica.instances(ephemeral_key(namespace, service))

    def persistent(self, namespace: str, service: str) -> Instances | None:
        """Return the persistent instances of a service, None when it has no list of them."""
        return self._projection.get(records.persistent_key(namespace, service))

    def instances(self, namespace: str, service: str) -> Instances | None:
        """Return all instances of a service, None when it has no list at all."""
        ephemeral, persistent = self.ephemeral(namespace, service), self.persistent(namespace, service)
        if ephemeral is None or persistent is None:
            return ephemeral or persistent
        return Instances((*ephemeral.instances, *persistent.instances))

    def checksum(self, namespace: str, service: str) -> str:
        """Return the checksum of what is listed: of ephemeral instances alone it is what verify compares."""
        if self.persistent(namespace, service):
            return store.checksum(self.instances(namespace, service) or Instances())
        return self._replica.store.checksum(ephemeral_key(namespace, service)) or ""

    def names(self) -> list[tuple[str, str]]:
        """Return namespace and name of each service, sorted."""
        keys = (*self._replica.store.sorted_keys(), *self._projection.sorted_keys())
        return sorted({*self.metadata, *((namespace_of(key), records.service_of(key)) for key in keys)})

    def answer(self, operation: ServiceOperation, now: float) -> answers.Answer:
        """Do what is asked of services; never forwarded (R25)."""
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
        """Say whether a service has metadata or a list here."""
        return (namespace, name) in self.metadata or self.instances(namespace, name) is not None

    def get(self, operation: operations.GetService, metadata: Service | None) -> answers.Answer:
        """Return a service with these metadata, None: with none, and the clusters that are known here."""
        namespace, name = operation.namespace, operation.service
        instances = self.instances(namespace, name)
        if metadata is None and instances is None:
            return answers.RefusedAnswer(404, f"service {name} is not found!")
        return _described(metadata or Service(namespace=namespace, name=name), instances or Instances())

    def applied(self, key: str, metadata: Service | None) -> bool:
        """CP says that a service has these metadata from now on; None: it has none any more.

        Return whether its clusters are checked otherwise than before.
        """
        named = (namespace_of(key), records.service_of(key))
        before = self.metadata.get(named)
        if before == metadata:
            return False
        if metadata is None:
            del self.metadata[named]
        else:
            self.metadata[named] = metadata
        change = events.KeyChange.CHANGE if metadata is not None else events.KeyChange.DELETE
        self._out.add(events.Notify(key, change, metadata))
        return (before.checks if before else ()) != (metadata.checks if metadata else ())

    def metadata_of(self, namespace: str, name: str) -> Service:
        """Return the metadata of a service; one that was never told any has the defaults."""
        return self.metadata.get((namespace, name)) or Service(namespace=namespace, name=name)

    def metadata_at(self, key: str) -> Service:
        """Return the same of the service that a key names."""
        return self.metadata_of(namespace_of(key), records.service_of(key))

    def delete_list(self, operation: operations.DeleteService, now: float) -> None:
        """Delete the ephemeral instances of a service here.

        It travels only when this node is responsible (R25, R26), or everywhere is promised.
        """
        key = ephemeral_key(operation.namespace, operation.service)
        if self._deletes_everywhere or self._members.owns(operation.service):
            self._replica.delete(key, now)
            self._sync.enqueue(key, events.KeyChange.DELETE, now)
        else:
            self._replica.store_list(key, records.NOTHING, now)  # who holds it brings it back

    def forget_all(self) -> None:
        """Forget all metadata."""
        self.metadata.clear()

    def _put(self, service: Service, *, is_new: bool) -> answers.Answer:
        name = service.name
        if self.exists(service.namespace, name) is is_new:
            taken = f"specified service already exists, serviceName : {name}"
            return answers.RefusedAnswer(400, taken if is_new else f"service {name} not found!")
        self.metadata[service.namespace, name] = service
        return answers.Done()

    def _delete(self, operation: operations.DeleteService, now: float) -> answers.Answer:
        """Delete a service here."""
        namespace, name = operation.namespace, operation.service
        if not self.exists(namespace, name):
            return answers.RefusedAnswer(400, f"specified service not exist, serviceName : {name}")
        self.metadata.pop((namespace, name), None)
        self.delete_list(operation, now)
        return answers.Done()

    def _views(self, asked: operations.ReadServices) -> Iterable[operations.ServiceView]:
        named = self.names()
        if asked.namespace is not None and asked.service is not None:
            named = [(asked.namespace, asked.service)] if self.exists(asked.namespace, asked.service) else []
        for namespace, name in named:
            if asked.namespace in (None, namespace):
                instances = self.instances(namespace, name) or Instances()
                yield operations.ServiceView(
                    service=_described(self.metadata_of(namespace, name), instances),
                    instances=instances.instances,
                    responsible=self._members.owns(name),
                    checksum=self.checksum(namespace, name),
                )


def _described(service: Service, instances: Instances) -> Service:
    """Return a service with all its clusters."""
    clusters = {entry.name for entry in service.checks} | {entry.cluster for entry in instances.instances}
    return replace(service, clusters=tuple(sorted(clusters)))


class Switches:
    """Holds the one SwitchDomain of a node; `now` is replaced, never changed.

    With CP what is changed for all nodes is what CP has applied here, on top of this node's own defaults.
    """

    def __init__(self, timings: config.Timings) -> None:
        """Begin with the defaults; what clients are told to wait is as long as this node's scaled timings."""
        self.defaults = self.now = records.SwitchDomain(
            client_beat_interval_ms=_ms(timings.beat_s),
            default_cache_ms=_ms(timings.list_cache_s),
            default_push_cache_ms=_ms(timings.push_cache_s),
            service_status_period_ms=_ms(timings.health_period_s),
        )

    @property
    def push_cache_s(self) -> float:
        """How long a client that is pushed to may keep a list, in real seconds."""
        return self.now.default_push_cache_ms / 1000

    @property
    def health_period_s(self) -> float:
        """How often the health of persistent instances is told to all members, in real seconds."""
        return self.now.service_status_period_ms / 1000

    def applied(self, changed: commands.ChangedSwitches) -> None:
        """CP says which switches are changed for all nodes; what was changed here alone is undone."""
        values = {name: getattr(changed.switches, name) for name in changed.names}
        self.now = replace(self.defaults, **values)

    def change(self, operation: operations.ChangeSwitches) -> None:
        """Give the named fields their new values."""
        self.now = replace(self.now, **dict(operation.changes))

    def judges(self, service: str) -> bool:
        """Say whether the beats of a service's instances are judged."""
        return self.now.health_check_enabled or service in self.now.health_check_white_list


def _ms(seconds: float) -> int:
    return max(1, round(seconds * 1000))
