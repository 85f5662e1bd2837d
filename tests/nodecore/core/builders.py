"""Builds the records and client operations that the tests of the core use."""

from typing import Any

from cutheal.nodecore.core.model.datum_keys import ephemeral_key
from cutheal.nodecore.core.model.operations import (
    Beat,
    ChangeMetadata,
    DeregisterInstance,
    PatchInstance,
    RegisterInstance,
)
from cutheal.nodecore.core.model.records import Datum, Instance, Instances
from cutheal.nodecore.core.model.subscriber import Subscriber

S1, S2, S3 = "127.0.0.1:8848", "127.0.0.1:8858", "127.0.0.1:8868"
A0, B1, C5 = (f"DEFAULT_GROUP@@Service{name}" for name in ("A0", "B1", "C5"))
"""Services that S1, S2 and S3 own, respectively, while all three are UP."""


def key(service: str) -> str:
    return ephemeral_key("public", service)


def make_instance(service: str = A0, ip: str = "10.0.0.1", **fields: Any) -> Instance:
    return Instance(ip=ip, port=80, service=service, **fields)


def make_datum(service: str, *ips: str) -> Datum:
    return Datum(key=key(service), value=Instances(tuple(make_instance(service, ip) for ip in ips)))


def register(instance: Instance) -> RegisterInstance:
    return RegisterInstance(namespace="public", service=instance.service, instance=instance)


def deregister(service: str, ip: str = "10.0.0.1", **fields: bool) -> DeregisterInstance:
    return DeregisterInstance(
        namespace="public", service=service, ip=ip, port=80, cluster="DEFAULT", **fields
    )


def beat(service: str = A0, instance: Instance | None = None) -> Beat:
    return Beat(
        namespace="public", service=service, ip="10.0.0.1", port=80, cluster="DEFAULT", instance=instance
    )


def patch(service: str = A0, **fields: object) -> PatchInstance:
    new_values = tuple(fields.items())
    return PatchInstance(
        namespace="public", service=service, ip="10.0.0.1", port=80, cluster="DEFAULT", new_values=new_values
    )


def change_metadata(*pairs: tuple[str, str], service: str = A0, remove: bool = False) -> ChangeMetadata:
    return ChangeMetadata(namespace="public", service=service, metadata=pairs, remove=remove, instances=None)


def subscriber(port: int = 9001, agent: str = "Nacos-Java-Client:v1.4.6", clusters: str = "") -> Subscriber:
    return Subscriber(ip="10.9.9.9", port=port, agent=agent, clusters=clusters)
