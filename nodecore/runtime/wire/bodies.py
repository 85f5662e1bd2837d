"""The schemas of JSON bodies. Each struct drives encoding, decoding and the OpenAPI document.

Unknown fields are ignored. Fields that are absent or null get the defaults of Nacos.
"""

from typing import Annotated, Any

from msgspec import UNSET, Meta, Struct, UnsetType, field

from cutheal.nodecore.core.model import records
from cutheal.nodecore.core.model.versioned_list import Entry, Version
from cutheal.nodecore.runtime.wire.instance_formats import InstanceBody
from cutheal.nodecore.runtime.wire.json_codec import LenientInt, MetadataJson


class InstancesBody(Struct, rename="camel"):
    """The instances of a service."""

    instance_list: list[InstanceBody]


class DatumBody(Struct):
    """A replicated record. Receivers take its key from the enclosing object, and ignore `key`."""

    value: InstancesBody
    key: Any = None
    timestamp: LenientInt | None = None


class ListBody(Struct):
    """A versioned instance list. Only nodecore nodes exchange these, so it embeds the core's own types."""

    filled: Version
    deleted: Version
    instances: list[Entry]
    removed: list[tuple[records.InstanceId, Version]]


class MemberBody(Struct, rename="camel"):
    """A cluster member. If `address` is absent, it is built from `ip` and `port`."""

    ip: str | None = None
    port: LenientInt | None = None
    state: str | None = None
    extend_info: Any = None
    address: str | None = None
    fail_access_cnt: LenientInt | None = None


class KeysBody(Struct):
    """Datum keys, separated by commas: `k1,k2`."""

    keys: Annotated[str, Meta(extra_json_schema={"pattern": "[^,]"})]


class StatusBody(Struct):
    """The health of a member's services. `statuses` is a `ChecksumsBody`, encoded as a JSON string."""

    client_ip: str = field(name="clientIP")
    statuses: str


class ChecksumsBody(Struct, rename="camel"):
    """A checksum of the health of each service, keyed by `group@@service`."""

    namespace_id: str
    service_name2_checksum: dict[str, str]


class ListDigestsBody(Struct):
    """The digests of individual lists, by key. `lists` is absent in a digest of the whole store."""

    lists: dict[str, str] | None = None


class NamedInstance(Struct, rename={"cluster": "clusterName"}):
    """An instance that a batch update of metadata applies to."""

    ip: str
    port: LenientInt
    cluster: str | None = None
    ephemeral: Any = True


class CheckerBody(Struct, omit_defaults=True, rename="camel"):
    """The health check of a cluster. `user`, `pwd` and `cmd` apply to MySQL, the other options to HTTP."""

    type: str | None = None
    path: str | None = None
    headers: str | MetadataJson | None = None
    expected_response_code: LenientInt | UnsetType = UNSET
    user: str | None = None
    pwd: str | None = None
    cmd: str | None = None


class AckBody(Struct, rename="camel"):
    """The acknowledgement of a push. Java and Go send `lastRefTime` as a string, and npm as a number."""

    type: str
    last_ref_time: LenientInt


class NotLoadedBody(Struct, omit_defaults=True):
    """The response of a node that has not loaded its data yet."""

    loaded: bool
    unloaded: tuple[str, ...] | None = None
