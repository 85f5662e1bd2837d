"""The JSON encoding of replicated instance lists: Nacos' datums, and nodecore's versioned lists."""

from collections.abc import Hashable, Iterable
from operator import attrgetter

from msgspec.structs import force_setattr

from cutheal.nodecore.core.model import messages
from cutheal.nodecore.core.model.records import Datum, Instance, Instances
from cutheal.nodecore.core.model.versioned_list import Entry, VersionedList
from cutheal.nodecore.runtime.wire.bodies import DatumBody, InstancesBody, ListBody
from cutheal.nodecore.runtime.wire.instance_formats import datum_instance, datum_instance_body
from cutheal.nodecore.runtime.wire.json_codec import (
    decode_json_entries,
    encode_json,
    wall_clock_ms,
)

_InternTable = dict[Hashable, Hashable]

_INTERNED_FIELDS = ("port", "service", "cluster", "metadata", "app")


def encode_datums(datums: Iterable[Datum]) -> bytes:
    """Encode datums as a JSON object by key. Distro replicates only instance lists, so others are skipped."""
    now_ms = wall_clock_ms()
    bodies = {}
    for datum in datums:
        if isinstance(datum.value, Instances):
            instances = [datum_instance_body(instance, now_ms) for instance in datum.value.instances]
            bodies[datum.key] = DatumBody(InstancesBody(instances), datum.key, datum.timestamp)
    return encode_json(bodies)


def decode_datums(body: bytes) -> tuple[Datum, ...]:
    """Decode a JSON object of datums, and return them sorted by key.

    Raises:
        Malformed: A datum is invalid. The message names its key and the field.
    """
    interned: _InternTable = {}
    datums = []
    for key, datum in decode_json_entries(DatumBody, body, "the map of datums"):
        instances = [_intern(datum_instance(item, key), interned) for item in datum.value.instance_list]
        datums.append(Datum(key=key, value=Instances(tuple(instances)), timestamp=int(datum.timestamp or 1)))
    return tuple(sorted(datums, key=attrgetter("key")))


def encode_lists(lists: messages.ListsByKey) -> bytes:
    """Encode versioned lists as a JSON object by key. nodecore nodes exchange these instead of datums."""
    return encode_json({key: _list_body(versioned_list) for key, versioned_list in lists})


def decode_lists(body: bytes) -> messages.ListsByKey:
    """Decode a JSON object of versioned lists.

    Raises:
        Malformed: A list is invalid. The message names its key and the field.
    """
    interned: _InternTable = {}
    entries = decode_json_entries(ListBody, body, "the map of lists")
    return tuple((key, _to_versioned_list(list_body, interned)) for key, list_body in entries)


def _list_body(versioned_list: VersionedList) -> ListBody:
    entries = versioned_list.entries
    return ListBody(
        filled=versioned_list.filled,
        deleted=versioned_list.deleted,
        instances=[entry for entry in entries.values() if entry.instance],
        removed=[(identity, entry.version) for identity, entry in entries.items() if not entry.instance],
    )


def _to_versioned_list(body: ListBody, interned: _InternTable) -> VersionedList:
    live = {_intern(entry.instance, interned).identity: entry for entry in body.instances if entry.instance}
    tombstones = {identity: Entry(version, None) for identity, version in body.removed}
    return VersionedList(entries=live | tombstones, filled=body.filled, deleted=body.deleted)


def _intern(instance: Instance, interned: _InternTable) -> Instance:
    """Share equal field values among the instances of one message. A snapshot may have 100,000 of them."""
    for name in _INTERNED_FIELDS:
        value = getattr(instance, name)
        # Mutating the frozen struct is safe here, because it was just decoded and is not shared yet.
        force_setattr(instance, name, interned.setdefault(value, value))
    return instance
