"""Executes the operations on ephemeral instances, and reads instance lists for clients."""

from msgspec import Struct
from msgspec.structs import replace

from cutheal.nodecore.core.distro.sync import SyncSender
from cutheal.nodecore.core.model import answers, events, operations, records
from cutheal.nodecore.core.model.answers import Answer, Done, InstancesAnswer, RefusedAnswer
from cutheal.nodecore.core.model.datum_keys import ephemeral_key, is_ephemeral
from cutheal.nodecore.core.model.operations import Beat, GetInstance, ListInstances, PutRecord, ReadRecord
from cutheal.nodecore.core.naming.heartbeat_timeouts import BEAT_INTERVAL, duration_from_metadata_s
from cutheal.nodecore.core.naming.push import PushService
from cutheal.nodecore.core.naming.services import NO_CP, ServiceCatalog
from cutheal.nodecore.core.naming.switch_state import SwitchState
from cutheal.nodecore.core.replica import Replica


class InstanceRequests(Struct):
    """Serves reads on any node, and writes on the responsible node (R10).

    A write is stored locally and then queued for every other member. A write that changes nothing is not
    replicated, unless it is a registration or deregistration.
    """

    _replica: Replica
    _sync: SyncSender
    _pushes: PushService
    _services: ServiceCatalog
    _switches: SwitchState

    def get_ephemeral(self, operation: GetInstance) -> Answer:
        """Return an ephemeral instance, or an error that says which part of its name is unknown."""
        return _select_instance(operation, self._services.ephemeral(operation.namespace, operation.service))

    def get_persistent(self, operation: GetInstance, record: records.Record | None) -> Answer:
        """Return an instance from a persistent list, with its health as this node knows it."""
        answer = _select_instance(operation, record if isinstance(record, records.Instances) else None)
        local_list = self._services.persistent(operation.namespace, operation.service) or records.Instances()
        local = local_list.find(operation.identity)
        if not isinstance(answer, records.Instance) or local is None:
            return answer
        return replace(answer, healthy=local.healthy)

    def _read_list(self, operation: ListInstances) -> InstancesAnswer:
        """Return a service's instances, after filtering and the protection threshold."""
        services = self._services
        full_name = (operation.namespace, operation.service)
        listed = [
            instance
            for instance in (services.instances(*full_name) or records.Instances()).instances
            if instance.enabled and (not operation.clusters or instance.cluster in operation.clusters)
        ]
        listed = _apply_protect_threshold(listed, services.metadata_of(*full_name).protect_threshold)
        if operation.healthy_only:
            listed = [instance for instance in listed if instance.healthy]
        return InstancesAnswer(
            namespace=operation.namespace,
            service=operation.service,
            instances=tuple(listed),
            known=services.exists(*full_name),
            checksum=services.checksum(*full_name),
            cache_s=self._switches.current.default_cache_ms / 1000,
        )

    def list_for_push(self, namespace: str, service: str, clusters: tuple[str, ...]) -> InstancesAnswer:
        """Return the list to push to a subscriber, which includes unhealthy instances."""
        listed = self._read_list(ListInstances(namespace=namespace, service=service, clusters=clusters))
        return replace(listed, cache_s=self._switches.push_cache_s)

    def list_instances(self, operation: ListInstances, now: float) -> InstancesAnswer:
        """Return a service's instances, and subscribe the client if it has asked for pushes."""
        listed = self._read_list(operation)
        subscriber = operation.subscriber
        if subscriber is None:
            return listed
        accepted = self._pushes.subscribe(operation.namespace, operation.service, subscriber, now)
        return replace(listed, cache_s=self._switches.push_cache_s) if accepted else listed

    def execute_record_operation(self, operation: operations.RecordOperation, now: float) -> Answer:
        """Execute a `ConsistencyService` operation (R4). A change is replicated even from a non-owner."""
        key = operation.key
        if not is_ephemeral(key):
            return RefusedAnswer(501, f"{key}: {NO_CP}")
        match operation:
            case ReadRecord():
                datums = self._replica.store.datums([key])
                return answers.RecordAnswer(datums[0] if datums else None)
            case operations.RemoveRecord():
                self._replica.delete(key, now)
                self._sync.enqueue(key, events.KeyChange.DELETE, now)
            case PutRecord(value=records.Instances() as value):
                self._replica.replace_list(key, value, now)
                self._sync.enqueue(key, events.KeyChange.CHANGE, now)
            case PutRecord(value=value):
                return RefusedAnswer(400, f"{key}: expected an instance list, got {type(value).__name__}")
        return Done()

    def write(self, operation: operations.ListWrite | Beat, now: float) -> Answer:
        """Execute a write that this node is responsible for (R18, R27)."""
        key = ephemeral_key(operation.namespace, operation.service)
        match operation:
            case operations.RegisterInstance(instance=instance):
                self._register(key, instance, now)
                return Done()
            case operations.DeregisterInstance():
                self._replica.deregister(key, operation.identity, now)
                self._sync.enqueue(key, events.KeyChange.CHANGE, now)
                return Done()
            case operations.PatchInstance():
                return self._patch(key, operation, now)
            case operations.ChangeMetadata():
                return self._change_metadata(key, operation, now)
            case Beat():
                return self._beat(key, operation, now)

    def _register(self, key: str, instance: records.Instance, now: float) -> None:
        self._replica.write(key, [instance], now)
        self._replica.heartbeats.record(key, instance.identity, now)
        self._sync.enqueue(key, events.KeyChange.CHANGE, now)

    def _beat(self, key: str, operation: Beat, now: float) -> Answer:
        identity = operation.identity
        stored = self._find(key, identity)
        if stored is None:
            if operation.instance is not None:
                self._register(key, operation.instance, now)
            return self._beat_answer(operation.instance, known=operation.instance is not None)
        self._replica.heartbeats.record(key, identity, now)
        if not stored.healthy and not stored.marked:
            self._replica.update_liveness(key, {identity: replace(stored, healthy=True)}, now)
        return self._beat_answer(stored, known=True)

    def _beat_answer(self, instance: records.Instance | None, *, known: bool) -> answers.BeatAnswer:
        default_interval_s = self._switches.current.client_beat_interval_ms / 1000
        return answers.BeatAnswer(
            interval_s=duration_from_metadata_s(instance, BEAT_INTERVAL, default_interval_s),
            known=known,
            light_beats=self._switches.current.light_beat_enabled,
        )

    def _patch(self, key: str, operation: operations.PatchInstance, now: float) -> Answer:
        stored = self._find(key, operation.identity)
        if stored is None:
            location = (
                f"{operation.ip}:{operation.port} in cluster {operation.cluster} of {operation.service}"
            )
            return RefusedAnswer(400, f"instance not found: {location}")
        self._write_if_changed(key, [replace(stored, **dict(operation.new_values))], now)
        return Done()

    def _change_metadata(self, key: str, operation: operations.ChangeMetadata, now: float) -> Answer:
        stored = self._replica.instances(key)
        if stored is None:
            return RefusedAnswer(404, f"no service {operation.service} found!")
        selected = operation.instances
        changed = [
            instance.with_metadata_changed(operation.metadata, remove=operation.remove)
            for instance in stored.instances
            if selected is None or instance.identity in selected
        ]
        self._write_if_changed(key, changed, now)
        return records.Instances(tuple(changed))

    def _write_if_changed(self, key: str, changed: list[records.Instance], now: float) -> None:
        """Write and replicate these instances, unless all of them are already stored like this."""
        if any(self._find(key, instance.identity) != instance for instance in changed):
            self._replica.write(key, changed, now)
            self._sync.enqueue(key, events.KeyChange.CHANGE, now)

    def _find(self, key: str, identity: records.InstanceId) -> records.Instance | None:
        return (self._replica.instances(key) or records.Instances()).find(identity)


def _select_instance(operation: GetInstance, listed: records.Instances | None) -> Answer:
    if listed is None:
        return RefusedAnswer(404, f"no service {operation.service} found!")
    if not any(instance.cluster == operation.cluster for instance in listed.instances):
        message = f"no ips found for cluster {operation.cluster} in service {operation.service}"
        return RefusedAnswer(404, message)
    found = listed.find(operation.identity)
    return found or RefusedAnswer(404, "no matched ip found!")


def _apply_protect_threshold(listed: list[records.Instance], threshold: float) -> list[records.Instance]:
    """Mark all instances healthy if so few are healthy that clients would overload them.

    A threshold of 0 turns this off. In Nacos, it makes a single dead instance appear healthy
    (alibaba/nacos#2031).
    """
    healthy = sum(instance.healthy for instance in listed)
    if threshold <= 0 or not listed or healthy / len(listed) > threshold:
        return listed
    return [replace(instance, healthy=True) for instance in listed]
