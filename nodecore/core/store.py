"""Nacos' DataStore: the in-memory map from a key to the instance list that clients see (R6, R8)."""

from collections.abc import Callable, Iterable

from msgspec import Struct

from cutheal.nodecore.config import Timings
from cutheal.nodecore.core.model import messages, records
from cutheal.nodecore.core.model.datum_keys import INSTANCES_PREFIX, is_ephemeral, service_of
from cutheal.nodecore.core.model.records import Instance, InstanceId, Instances
from cutheal.nodecore.core.nacos_checksum import instances_checksum


class ResourceType(Struct, frozen=True, kw_only=True):
    """A type of data that Distro replicates, recognized by the prefix of its keys (R8).

    The fields correspond to the components that Nacos registers per type: storage, processor, transport agent
    and failed-task handler.
    """

    prefix: str
    accepts: Callable[[str], bool]
    """Returns whether a key may be stored."""
    service_of: Callable[[str], str]
    """Returns the name from which a key's owner is computed."""
    process: Callable[[Instances], Instances]
    """Normalizes a whole list before it is stored. The result is in canonical order."""
    checksum: Callable[[Instances], str]
    """Returns the checksum that verification compares."""
    change_message: Callable[[tuple[records.Datum, ...]], messages.PeerMessage]
    """Builds the message that carries changed datums."""
    delete_message: Callable[[tuple[str, ...]], messages.PeerMessage]
    """Builds the message that deletes keys."""
    retry_s: Callable[[Timings], float]
    """Returns the delay before a failed transmission is retried."""


def canonical(instances: Instances) -> Instances:
    """Return a list sorted by identity. Of instances with the same identity, the last one is kept."""
    by_identity: dict[InstanceId, Instance] = {
        instance.identity: instance for instance in instances.instances
    }
    return Instances(tuple(by_identity[identity] for identity in sorted(by_identity)))


EPHEMERAL_INSTANCES = ResourceType(
    prefix=INSTANCES_PREFIX,
    accepts=is_ephemeral,
    service_of=service_of,
    process=canonical,
    checksum=instances_checksum,
    change_message=messages.SyncData,
    delete_message=messages.SyncDelete,
    retry_s=lambda timings: timings.sync_retry_s,
)

RESOURCE_TYPES: tuple[ResourceType, ...] = (EPHEMERAL_INSTANCES,)


class DatumStore:
    """Stores instance lists by key, and caches their checksums and the sorted keys."""

    def __init__(self, resources: Iterable[ResourceType]) -> None:
        self._resources = tuple(resources)
        self._data: dict[str, Instances] = {}
        self._checksums: dict[str, str] = {}
        self._sorted_keys: list[str] | None = []

    def resource_of(self, key: str) -> ResourceType | None:
        """Return a key's type, or None if it has none. As in Nacos, such keys are ignored."""
        for resource in self._resources:
            if key.startswith(resource.prefix) and resource.accepts(key):
                return resource
        return None

    def get(self, key: str) -> Instances | None:
        """Return the list under a key, or None if there is none."""
        return self._data.get(key)

    def datums(self, keys: Iterable[str]) -> tuple[records.Datum, ...]:
        """Return the datums of those keys that exist."""
        return tuple(records.Datum(key=key, value=self._data[key]) for key in keys if key in self._data)

    def put(self, key: str, value: Instances) -> bool:
        """Normalize and store a list. Return whether the store has changed."""
        resource, before = self.resource_of(key), self._data.get(key)
        after = resource.process(value) if resource else before
        if after is None or before == after:
            return False
        if before is None:
            self._sorted_keys = None
        self._data[key] = after
        self._checksums.pop(key, None)
        return True

    def change(self, key: str, changes: records.InstanceChanges) -> bool:
        """Change some instances of a stored list. Return whether the store has changed."""
        before = self._data[key]
        self._data[key] = before.with_changes(changes)
        if self._data[key] is before:
            return False
        self._checksums.pop(key, None)
        return True

    def remove(self, key: str) -> bool:
        """Remove a key. Return whether it existed."""
        if self._data.pop(key, None) is None:
            return False
        self._checksums.pop(key, None)
        self._sorted_keys = None
        return True

    def checksum(self, key: str) -> str | None:
        """Return the checksum of the list under a key, or None if there is none."""
        if key in self._data and key not in self._checksums and (resource := self.resource_of(key)):
            self._checksums[key] = resource.checksum(self._data[key])
        return self._checksums.get(key)

    def sorted_keys(self) -> list[str]:
        """Return all keys, sorted."""
        if self._sorted_keys is None:
            self._sorted_keys = sorted(self._data)
        return self._sorted_keys

    def owned_keys(self, owns: Callable[[str], bool]) -> list[str]:
        """Return the sorted keys of the services for which `owns` returns True."""
        return [
            key
            for key in self.sorted_keys()
            if (resource := self.resource_of(key)) and owns(resource.service_of(key))
        ]
