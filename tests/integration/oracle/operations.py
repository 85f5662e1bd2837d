"""The operations on a service. Each knows how to send itself, and what a correct registry does with it."""

import json
from dataclasses import dataclass
from typing import Any, Protocol

from cutheal import NodeApi
from tests.integration.oracle.contents import ADDRESSES, NAMES, Contents, Entry, find, with_entry, without

OK, BAD_REQUEST, NOT_FOUND = 200, 400, 404
BEAT_ACCEPTED, BEAT_UNKNOWN = 10200, 20404

Response = object
"""An HTTP status, or the value in the body of a response that has one."""


class Operation(Protocol):
    def send(self, api: NodeApi, service: str, *, ephemeral: bool) -> Response:
        """Send the request to a node. An error status raises `ApiError`."""

    def apply(self, contents: Contents) -> tuple[Contents, Response]:
        """Return the contents after the operation, and the correct response."""


@dataclass(frozen=True)
class Register:
    entry: Entry

    def send(self, api, service, *, ephemeral):
        api.register(service, self.entry.instance, ephemeral=ephemeral)
        return OK

    def apply(self, contents):
        if self.entry.weight < 0:
            return contents, BAD_REQUEST
        return with_entry(contents, self.entry), OK


@dataclass(frozen=True)
class Deregister:
    name: str

    def send(self, api, service, *, ephemeral):
        api.deregister(service, Entry(self.name).instance, ephemeral=ephemeral)
        return OK

    def apply(self, contents):
        """A service outlives its last instance."""
        return None if contents is None else without(contents, self.name), OK


@dataclass(frozen=True)
class DeleteService:
    def send(self, api, service, **_):
        api.delete_service(service)
        return OK

    def apply(self, contents):
        return None, BAD_REQUEST if contents is None else OK


@dataclass(frozen=True)
class Update:
    """Replaces one field of an instance."""

    name: str
    field: str
    value: Any

    def send(self, api, service, *, ephemeral):
        value = dict(self.value) if self.field == "metadata" else self.value
        api.update(service, Entry(self.name).instance, ephemeral=ephemeral, **{self.field: value})
        return OK

    def apply(self, contents):
        entry = find(contents, self.name)
        if entry is None:
            return contents, BAD_REQUEST
        return with_entry(contents, entry._replace(**{self.field: self.value})), OK


@dataclass(frozen=True)
class Label:
    """Sets one key of the metadata, or removes it for None. The response names the instances."""

    key: str
    value: str | None
    only: str | None = None
    """The instance to change. The default is all of them."""

    def send(self, api, service, *, ephemeral):
        query = service_query(service) | {"metadata": json.dumps({self.key: self.value or ""})}
        if self.only is None:
            query["consistencyType"] = "ephemeral" if ephemeral else "persist"
        else:
            ip, port, cluster = ADDRESSES[self.only]
            instance = {"ip": ip, "port": port, "clusterName": cluster, "ephemeral": ephemeral}
            query["instances"] = json.dumps([instance])
        method = "DELETE" if self.value is None else "PUT"
        body = api.ask(method, "/nacos/v1/ns/instance/metadata/batch", query).text
        updated = [text.split(":") for text in json.loads(body)["updated"]]
        return sorted(NAMES[ip, int(port), cluster] for ip, port, _site, cluster, _kind in updated)

    def apply(self, contents):
        if contents is None:
            return None, NOT_FOUND
        chosen = [entry for entry in contents if self.only in (None, entry.name)]
        for entry in chosen:
            pairs = (dict(entry.metadata) | {self.key: self.value}).items()
            metadata = tuple(sorted((key, value) for key, value in pairs if value is not None))
            contents = with_entry(contents, entry._replace(metadata=metadata))
        return contents, [entry.name for entry in chosen]


@dataclass(frozen=True)
class Beat:
    entry: Entry
    full: bool

    def send(self, api, service, **_):
        return api.beat(service, self.entry.instance, full=self.full)["code"]

    def apply(self, contents):
        if find(contents, self.entry.name):
            return contents, BEAT_ACCEPTED
        if self.full:
            return with_entry(contents, self.entry), BEAT_ACCEPTED
        return contents, BEAT_UNKNOWN


@dataclass(frozen=True)
class Read:
    """A linearizable read of a persistent instance. The response does not say whether it is enabled."""

    name: str

    def send(self, api, service, **_):
        found = api.instance(service, Entry(self.name).instance)
        name = NAMES[found.ip, found.port, found.cluster]
        return Entry(name, weight=found.weight, healthy=found.healthy, metadata=found.metadata)

    def apply(self, contents):
        entry = find(contents, self.name)
        return contents, NOT_FOUND if entry is None else entry._replace(enabled=True)


def service_query(service: str) -> dict[str, object]:
    namespace, name = service.split("##")
    return {"namespaceId": namespace, "serviceName": name}
