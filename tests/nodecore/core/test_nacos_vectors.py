"""The hash, the checksum and the key format match the test vectors from Nacos in nodecore/README.md."""

import pytest

from cutheal.harness.nodecore_program import ownership
from cutheal.nodecore.core.distro_hash import distro_hash, java_hash, owner_of
from cutheal.nodecore.core.model.datum_keys import ephemeral_key, is_ephemeral, namespace_of, service_of
from cutheal.nodecore.core.model.records import (
    Instance,
    Instances,
)
from cutheal.nodecore.core.nacos_checksum import instances_checksum, java_double

HASHES = [
    ("DEFAULT_GROUP@@ServiceA0", -1392307197, 0),
    ("DEFAULT_GROUP@@ServiceB1", -1392307165, 1),
    ("DEFAULT_GROUP@@ServiceC5", -1392307130, 2),
    ("DEFAULT_GROUP@@orders", -248381274, 0),
    ("DEFAULT_GROUP@@payments", 1972125870, 0),
    ("DEFAULT_GROUP@@nacos.test.1", -301437168, 0),
    ("group1@@demo", 418376181, 0),
    ("DEFAULT_GROUP@@服务", 1863218037, 0),
]
RING_A = ("127.0.0.1:8848", "127.0.0.1:8858", "127.0.0.1:8868")
RING_B = ("127.0.0.1:10008", "127.0.0.1:9988", "127.0.0.1:9998")


@pytest.mark.requirement("R9")
@pytest.mark.parametrize(("service", "java", "index"), HASHES)
def test_owner_matches_real_nacos_servers(service: str, java: int, index: int) -> None:
    """The ports sort differently as numbers and as strings. The harness has its own implementation."""
    assert java_hash(service) == java
    assert distro_hash(service) == abs(java)
    for ring in (RING_A, RING_B):
        assert owner_of(service, sorted(ring)) == ownership.owner_of(service, ring[::-1]) == ring[index]


def _instance(ip: str, port: int, **fields: object) -> Instance:
    return Instance(ip=ip, port=port, service="DEFAULT_GROUP@@a", **fields)  # type: ignore[arg-type]


CHECKSUMS = [
    ((), "d41d8cd98f00b204e9800998ecf8427e"),
    ((_instance("10.0.0.1", 8080),), "a8bd8a5b886bc4841c963bb91c13915e"),
    (
        (
            _instance("10.0.0.2", 8080, weight=2.5, healthy=False, cluster="c1"),
            _instance("10.0.0.1", 8080, metadata=(("b", "2"), ("a", "1"))),
        ),
        "91e75b33311d61fe1a03d9ce7041bd26",
    ),
    ((_instance("10.0.0.1", 80),), "029d5e8032f5253195569b221bd0ebdc"),
    (
        (
            _instance("not-an-ip", 80),
            _instance("10.0.0.1", -1),
            _instance("10.0.0.78", 8080),
            _instance("10.0.0.3", 9090, enabled=False, metadata=(("x", "y"), ("k", "v"))),
            _instance("10.0.0.55", 8080),
            _instance("10.0.0.1", 70000),
        ),
        "bb980b13cca6117fe3ac24ae85f69dae",
    ),
]


@pytest.mark.requirement("R13")
@pytest.mark.parametrize(("entries", "expected"), CHECKSUMS)
def test_checksum_matches_nacos(entries: tuple[Instance, ...], expected: str) -> None:
    """The order does not matter, and a port of 0 or less is omitted only from the sort key."""
    assert instances_checksum(Instances(entries)) == expected
    assert instances_checksum(Instances(entries[::-1])) == expected


@pytest.mark.requirement("R13")
def test_checksum_includes_health_but_not_app_or_marked() -> None:
    baseline = instances_checksum(Instances((_instance("10.0.0.1", 80),)))
    assert instances_checksum(Instances((_instance("10.0.0.1", 80, app="other", marked=True),))) == baseline
    assert instances_checksum(Instances((_instance("10.0.0.1", 80, healthy=False),))) != baseline


@pytest.mark.parametrize(
    ("value", "printed"),
    [
        (0.0, "0.0"),
        (0.001, "0.001"),
        (0.0001, "1.0E-4"),
        (1e7, "1.0E7"),
        (12345678.9, "1.23456789E7"),
        (-2e10, "-2.0E10"),
        (float("inf"), "Infinity"),
        (float("nan"), "NaN"),
    ],
)
def test_weights_are_formatted_as_java_doubles(value: float, printed: str) -> None:
    """Java uses scientific notation below 1e-3 and from 1e7."""
    assert java_double(value) == printed


def test_keys_parse_back_into_namespace_and_service() -> None:
    """An ephemeral key also begins with the persistent prefix."""
    key = ephemeral_key("public", "DEFAULT_GROUP@@a")
    assert key == "com.alibaba.nacos.naming.iplist.ephemeral.public##DEFAULT_GROUP@@a"
    assert (namespace_of(key), service_of(key)) == ("public", "DEFAULT_GROUP@@a")
    assert is_ephemeral(key)
    assert not is_ephemeral("com.alibaba.nacos.naming.iplist.public##DEFAULT_GROUP@@a")
    assert not is_ephemeral("com.alibaba.nacos.naming.domains.meta.public##DEFAULT_GROUP@@a")
