"""Instances of services: how the responsible node writes them, what any node reads, and which are alive."""

from msgspec import Struct
from msgspec.structs import replace

from cutheal.nodecore.config import Timings
from cutheal.nodecore.core import agenda, members, store
from cutheal.nodecore.core.distro.sync import Sync
from cutheal.nodecore.core.model import answers, events, operations, records
from cutheal.nodecore.core.model.answers import Answer, Done, InstancesAnswer, RefusedAnswer
from cutheal.nodecore.core.model.operations import Beat, GetInstance, ListInstances, PutRecord, ReadRecord
from cutheal.nodecore.core.model.records import changed_metadata
from cutheal.nodecore.core.naming.push import Pushes
from cutheal.nodecore.core.naming.services import NO_CP, Services, Switches

# How long an instance may be silent and how often it is to beat: its own metadata say it, or the timings.

BEAT_INTERVAL = "preserved.heart.beat.interval"
BEAT_TIMEOUT = "preserved.heart.beat.timeout"
DELETE_TIMEOUT = "preserved.ip.delete.timeout"


def unhealthy_after_s(instance: records.Instance, timings: Timings) -> float:
    """Return the real seconds of silence that make an instance unhealthy: its own, else the node's."""
    return _own_s(instance, BEAT_TIMEOUT, timings.unhealthy_after_s)


def _removed_after_s(instance: records.Instance, timings: Timings) -> float:
    return _own_s(instance, DELETE_TIMEOUT, timings.remove_after_s)


def _own_s(instance: records.Instance | None, name: str, default_s: float) -> float:
    """On the wire they are real milliseconds."""
    value = next((text for known, text in instance.metadata if known == name), "") if instance else ""
    return int(value) / 1000 if value.isascii() and value.isdigit() and len(value) < 19 else default_s


class InstanceRequests(Struct):
    """Reads instances, their lists and the records of R4, which any node can, and executes writes (R10).

    What is written is stored here first and then waits for every other member. What changes nothing waits for
    nobody, but a registration is always told to all.
    """

    _replica: store.Replica
    _sync: Sync
    _pushes: Pushes
    _services: Services
    _switches: Switches

    def instance(self, operation: GetInstance) -> Answer:
        """Return one ephemeral instance, or the sentence that says which part of its name is unknown."""
        return _one(operation, self._services.ephemeral(operation.namespace, operation.service))

    def persistent_instance(self, operation: GetInstance, applied: records.Record | None) -> Answer:
        """Return one persistent instance out of the list that CP read, with the health that is known here."""
        answer = _one(operation, applied if isinstance(applied, records.Instances) else None)
        here = self._services.persistent(operation.namespace, operation.service) or records.Instances()
        known = here.find(operation.identity)
        if not isinstance(answer, records.Instance) or known is None:
            return answer
        return replace(answer, healthy=known.healthy)

    def instances(self, operation: ListInstances) -> InstancesAnswer:
        """Return the list of a service as clients are to use it."""
        services, named = self._services, (operation.namespace, operation.service)
        listed = [
            entry
            for entry in (services.instances(*named) or records.Instances()).instances
            if entry.enabled and (not operation.clusters or entry.cluster in operation.clusters)
        ]
        listed = _protected(listed, services.metadata_of(*named).protect_threshold)
        return InstancesAnswer(
            namespace=operation.namespace,
            service=operation.service,
            instances=tuple(entry for entry in listed if entry.healthy or not operation.healthy_only),
            known=services.exists(*named),
            checksum=services.checksum(*named),
            cache_s=self._switches.now.default_cache_ms / 1000,
        )

    def pushed(self, namespace: str, service: str, clusters: tuple[str, ...]) -> InstancesAnswer:
        """Return the list that a subscriber is sent: what it would be answered, healthy or not."""
        listed = self.instances(ListInstances(namespace=namespace, service=service, clusters=clusters))
        return replace(listed, cache_s=self._switches.push_cache_s)

    def listed(self, operation: ListInstances, now: float) -> InstancesAnswer:
        """Return the same, and push to a subscriber what changes from now on."""
        listed = self.instances(operation)
        subscriber = operation.subscriber
        if subscriber is None:
            return listed
        accepted = self._pushes.subscribe(operation.namespace, operation.service, subscriber, now)
        return replace(listed, cache_s=self._switches.push_cache_s) if accepted else listed

    def record(self, operation: operations.OfRecord, now: float) -> Answer:
        """Do it here; a change is then sent to every other member, whoever owns the record."""
        key = operation.key
        if not records.is_ephemeral(key):
            return RefusedAnswer(501, f"{key}: {NO_CP}")
        match operation:
            case ReadRecord():
                return answers.RecordAnswer(next(iter(self._replica.store.datums([key])), None))
            case operations.RemoveRecord():
                self._replica.delete(key, now)
                self._sync.enqueue(key, events.KeyChange.DELETE, now)
            case PutRecord(value=records.Instances() as value):
                self._replica.replace_list(key, value, now)
                self._sync.enqueue(key, events.KeyChange.CHANGE, now)
            case PutRecord(value=value):
                return RefusedAnswer(400, f"{key}: an instance list was expected, not {type(value).__name__}")
        return Done()

    # ---- as the responsible node (R18, R27) ------------------------------------------------------

    def write(self, operation: operations.ListWrite | Beat, now: float) -> Answer:
        """Execute a write for which this node is responsible."""
        key = records.ephemeral_key(operation.namespace, operation.service)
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
        self._replica.beats.heard(key, instance.identity, now)
        self._sync.enqueue(key, events.KeyChange.CHANGE, now)

    def _beat(self, key: str, operation: Beat, now: float) -> Answer:
        identity = operation.identity
        known = self._find(key, identity)
        if known is None:
            if operation.instance is not None:
                self._register(key, operation.instance, now)
            return self._beat_answer(operation.instance, known=operation.instance is not None)
        self._replica.beats.heard(key, identity, now)
        if not known.healthy and not known.marked:
            self._replica.judge(key, {identity: replace(known, healthy=True)}, now)
        return self._beat_answer(known, known=True)

    def _beat_answer(self, instance: records.Instance | None, *, known: bool) -> answers.BeatAnswer:
        return answers.BeatAnswer(
            interval_s=_own_s(instance, BEAT_INTERVAL, self._switches.now.client_beat_interval_ms / 1000),
            known=known,
            light_beats=self._switches.now.light_beat_enabled,
        )

    def _patch(self, key: str, operation: operations.PatchInstance, now: float) -> Answer:
        known = self._find(key, operation.identity)
        if known is None:
            at = f"{operation.ip}:{operation.port} in cluster {operation.cluster} of {operation.service}"
            return RefusedAnswer(400, f"instance not found: {at}")
        names = ("weight", "healthy", "enabled", "metadata", "app")
        given = {name: value for name in names if (value := getattr(operation, name)) is not None}
        self._replace(key, [replace(known, **given)], now)
        return Done()

    def _change_metadata(self, key: str, operation: operations.ChangeMetadata, now: float) -> Answer:
        stored = self._replica.instances(key)
        if stored is None:
            return RefusedAnswer(404, f"no service {operation.service} found!")
        named = operation.instances
        changed = [
            replace(e, metadata=changed_metadata(e.metadata, operation.metadata, remove=operation.remove))
            for e in stored.instances
            if named is None or e.identity in named
        ]
        self._replace(key, changed, now)
        return records.Instances(tuple(changed))

    def _replace(self, key: str, changed: list[records.Instance], now: float) -> None:
        """Put these instances in the place of those with the same identities, and tell all members."""
        if any(self._find(key, entry.identity) != entry for entry in changed):
            self._replica.write(key, changed, now)
            self._sync.enqueue(key, events.KeyChange.CHANGE, now)

    def _find(self, key: str, identity: records.InstanceId) -> records.Instance | None:
        return (self._replica.instances(key) or records.Instances()).find(identity)


def _one(operation: GetInstance, listed: records.Instances | None) -> Answer:
    if listed is None:
        return RefusedAnswer(404, f"no service {operation.service} found!")
    if not any(entry.cluster == operation.cluster for entry in listed.instances):
        sentence = f"no ips found for cluster {operation.cluster} in service {operation.service}"
        return RefusedAnswer(404, sentence)
    found = listed.find(operation.identity)
    return found or RefusedAnswer(404, "no matched ip found!")


def _protected(listed: list[records.Instance], threshold: float) -> list[records.Instance]:
    """Return all as healthy when so few are that the rest would be overrun.

    A threshold of 0 protects nothing: in the original it shows a lone dead instance as healthy (#2031).
    """
    healthy = sum(entry.healthy for entry in listed)
    if threshold <= 0 or not listed or healthy / len(listed) > threshold:
        return listed
    return [replace(entry, healthy=True) for entry in listed]


class Expiry(Struct):
    """Judges the beats of all services that this node owns, every `judge_s` (R18).

    Only keys are looked at of which somebody may have been silent for too long. Nobody is judged by a beat
    older than the owner's take-over, nor by a node that has itself stalled within the last beat period. Under
    `corrected` nobody is judged by a silence during which members disagreed about who the owner is, or one of
    them may have been cut off without anybody knowing yet: it would still have taken beats for the owner
    (R23b).
    """

    _out: agenda.Outward
    _replica: store.Replica
    _members: members.Members
    _sync: Sync
    _timings: Timings
    _switches: Switches
    timer: agenda.Every
    _needs_agreement: bool
    """Whether silence counts only while all members reach us and go by one ring."""
    _stalled_until: float | None = None

    def stall(self, late_s: float, now: float) -> None:
        """This node itself was away: judge nobody for a period, then count every beat from its end."""
        self._stalled_until = now + self._timings.beat_s
        self._members.agreed_since = now  # whether they did meanwhile is not known here
        self._replica.beats.restart_all(self._stalled_until)
        self._out.log("warning", "stall", late_s=round(late_s, 6), judging_again_in_s=self._timings.beat_s)

    def rings_differ(self, member: str, now: float) -> None:
        """A member that we hear goes by another ring: several owners share the beats, silence proves nothing.

        Where agreement is needed, silence is counted from now.
        """
        if not self._needs_agreement:
            return
        if now - self._members.agreed_since > 2 * self._timings.report_s:
            self._out.log("info", "rings_differ", member=member, ring=",".join(self._members.ring))
        self._members.agreed_since = now
        self._replica.beats.restart_all(now)

    def is_stalled(self, now: float) -> bool:
        """Say whether this node must not judge anybody, neither instances nor members."""
        return self._stalled_until is not None and now < self._stalled_until

    def ring_moved(self, now: float) -> None:
        """Count the beats of services that have just become ours from now, never from a stale beat."""
        if self._needs_agreement:
            self._replica.beats.restart_all(now)  # who is gone may have been for a while, and taken beats
        for key in self._replica.store.sorted_keys():
            self._replica.beats.adopt(key, self._replica.instances(key) or records.Instances(), now)

    def judge(self, now: float) -> None:
        """Mark who has been silent too long, and remove who has been for longer."""
        if self.is_stalled(now):
            return
        heard_until = self._members.all_heard_at(now) if self._needs_agreement else now
        for key in self._replica.beats.due.take(now):
            instances = self._replica.instances(key)
            if instances is None or not self._members.owns(records.service_of(key)):
                continue
            if self._switches.judges(records.service_of(key)):
                self._judge_list(key, instances, now, heard_until)
                self._look_again(key, now)
            else:
                self._replica.beats.due.set(key, now)

    def _judge_list(self, key: str, instances: records.Instances, now: float, heard_until: float) -> None:
        changed: dict[records.InstanceId, records.Instance | None] = {}
        for instance in instances.instances:
            judged = self._judged(key, instance, heard_until)
            if judged is not instance:
                changed[instance.identity] = judged
                event = "instance_removed" if judged is None else "instance_unhealthy"
                silent_s = round(now - self._replica.beats.last(key, instance.identity, now), 6)
                self._out.log("info", event, key=key, instance=instance.instance_id, silent_s=silent_s)
        if changed:
            self._replica.judge(key, changed, now)
        if None in changed.values():  # health alone is no change of its own: verify tells it
            self._sync.enqueue(key, events.KeyChange.CHANGE, now)

    def _look_again(self, key: str, now: float) -> None:
        """Have a key looked at when somebody in it may next have been silent for too long."""
        stored = self._replica.instances(key) or records.Instances()
        moments = [
            self._replica.beats.last(key, instance.identity, now) + self._patient_for_s(instance)
            for instance in stored.instances
            if not instance.marked
        ]
        if moments:
            self._replica.beats.due.set(key, min(moments))

    def _patient_for_s(self, instance: records.Instance) -> float:
        removed_s = _removed_after_s(instance, self._timings)
        return min(unhealthy_after_s(instance, self._timings), removed_s) if instance.healthy else removed_s

    def _judged(self, key: str, instance: records.Instance, heard_until: float) -> records.Instance | None:
        """Return the instance as it is to be from now on, None to remove it."""
        silent_s = heard_until - self._replica.beats.last(key, instance.identity, heard_until)
        if instance.marked:
            return instance
        if silent_s > _removed_after_s(instance, self._timings) and self._switches.now.expire_instances:
            return None
        if silent_s > unhealthy_after_s(instance, self._timings) and instance.healthy:
            return replace(instance, healthy=False)
        return instance
