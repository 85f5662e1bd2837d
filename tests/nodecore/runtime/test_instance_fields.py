"""Every field of an instance is accepted, replicated, stored and shown.

These tests take the fields from `Instance`, so they cover a new one without a change. A failure names the
place that lacks the field.
"""

import json
from collections.abc import Callable

import pytest
from msgspec import structs

from cutheal import Cluster, Node
from cutheal.nodecore.core.model.datum_keys import ephemeral_key
from cutheal.nodecore.core.model.records import PATCHABLE_FIELDS, Datum, Instance, Instances
from cutheal.nodecore.runtime.wire import datum_codec, instance_formats
from cutheal.nodecore.runtime.wire.json_codec import encode_json
from cutheal.nodecore.runtime.wire.parameter_binding import PARAMETER_BY_FIELD
from cutheal.nodecore.web.api_schemas import PARAMETER_SCHEMAS
from tests.integration.registrations import key, retry
from tests.integration.timing import HEAL_WITHIN_S, NO_EXPIRY, NO_HEALTH_CHECKS, STEADY_RING
from tests.nodecore.runtime.application import INSTANCE

PLAIN = Instance(ip="127.0.0.1", port=1, service="DEFAULT_GROUP@@orders")
DEFAULTS = {field.name: field.default for field in structs.fields(Instance) if not field.required}

SAMPLES = {"metadata": (("k", "v"),), "said_healthy": False}
"""A valid value other than the default, for each field for which `sample` cannot make one up."""


def sample(field: str) -> object:
    """Return a value of a field that differs from its default."""
    default = DEFAULTS[field]
    if field in SAMPLES:
        return SAMPLES[field]
    if isinstance(default, bool):
        return not default
    assert isinstance(default, int | float | str), f"add a value for {field} to SAMPLES in {__file__}"
    return "other" if isinstance(default, str) else default + 1


def after_a_datum(instance: Instance) -> Datum:
    datum = Datum(key=ephemeral_key("public", instance.service), value=Instances((instance,)))
    (received,) = datum_codec.decode_datums(datum_codec.encode_datums([datum]))
    return received


def after_a_full_beat(instance: Instance) -> Instance:
    text = encode_json(instance_formats.full_beat_body(instance)).decode()
    return instance_formats.parse_full_beat(text, instance.service)


FORMATS: dict[str, tuple[Callable[[Instance], object], set[str]]] = {
    "InstanceBody": (after_a_datum, {"said_healthy"}),
    "host_body": (
        lambda instance: instance_formats.host_body(instance, is_java=True),
        {"app", "said_healthy"},
    ),
    "instance_body": (
        instance_formats.instance_body,
        {"enabled", "ephemeral", "marked", "app", "said_healthy"},
    ),
    "catalog_host_body": (
        instance_formats.catalog_host_body,
        {"cluster", "ephemeral", "marked", "app", "said_healthy"},
    ),
    "BeatBody, parse_full_beat and full_beat_body": (
        after_a_full_beat,
        {"healthy", "enabled", "marked", "app", "said_healthy"},
    ),
}
"""For each place in instance_formats.py, what it makes of an instance, and the fields that it omits."""


@pytest.mark.requirement("R15")
@pytest.mark.parametrize("place", FORMATS)
def test_a_format_of_nacos_omits_only_the_declared_fields(place: str) -> None:
    convert, declared = FORMATS[place]
    omitted = {
        field
        for field in DEFAULTS
        if convert(structs.replace(PLAIN, **{field: sample(field)})) == convert(PLAIN)
    }
    assert omitted == declared, (
        f"add {sorted(omitted - declared)} to {place} in nodecore/runtime/wire/instance_formats.py, "
        f"or declare the omission in FORMATS in {__file__}"
    )


@pytest.mark.parametrize("field", PATCHABLE_FIELDS)
def test_a_field_has_a_documented_parameter(field: str) -> None:
    assert field in PARAMETER_BY_FIELD, (
        f"add {field} to PARAMETER_BY_FIELD in nodecore/runtime/wire/parameter_binding.py, "
        "or to _FIXED_FIELDS in nodecore/core/model/records.py if clients cannot set it"
    )
    name = PARAMETER_BY_FIELD[field].name
    assert name in PARAMETER_SCHEMAS, f"add {name} to PARAMETER_SCHEMAS in nodecore/web/api_schemas.py"


ONLY_WRITES = STEADY_RING | NO_EXPIRY | NO_HEALTH_CHECKS
"""Nothing but the test's writes changes the data."""


@pytest.mark.requirement("R3", "R10", "R11")
@pytest.mark.parametrize(
    "protocol",
    [
        pytest.param("versions", marks=pytest.mark.cluster(config=ONLY_WRITES)),
        pytest.param("checksums", marks=pytest.mark.cluster(config=ONLY_WRITES | {"verify_by": "checksums"})),
        pytest.param("Raft", marks=pytest.mark.cluster(config=ONLY_WRITES, cp=True)),
    ],
)
def test_a_registration_and_a_patch_bring_every_field_to_all_nodes(cluster: Cluster, protocol: str) -> None:
    """The writes go to a node that has to forward them."""
    s1, s2, _ = cluster.nodes
    service = cluster.service_owned_by(s1)
    is_ephemeral = protocol != "Raft"
    expected = {field: sample(field) for field in PATCHABLE_FIELDS} | {"metadata": {"k": "v"}}
    if not is_ephemeral:
        del expected["healthy"]  # Health checks decide it.

    def write(method: str, port: int, fields: dict[str, object]) -> None:
        query = {"serviceName": service, "ip": PLAIN.ip, "port": port, "ephemeral": json.dumps(is_ephemeral)}
        for field, value in fields.items():
            query[PARAMETER_BY_FIELD[field].name] = value if isinstance(value, str) else json.dumps(value)
        retry(cluster, lambda: s2.api.ask(method, INSTANCE, query))

    def held_by(node: Node) -> list[dict[str, object]]:
        instances = node.api.state()["services" if is_ephemeral else "persistent"].get(key(service), [])
        return [{field: instance.get(field) for field in expected} for instance in instances]

    write("POST", 1, expected)
    # While the ring is new, a peer's older copy that is healthy prevails over a patch that says otherwise.
    write("POST", 2, {"healthy": False} if is_ephemeral else {})
    write("PATCH", 2, expected)
    cluster.wait_until(
        lambda: {node.name: held_by(node) for node in cluster.nodes},
        {node.name: [expected, expected] for node in cluster.nodes},
        within_s=HEAL_WITHIN_S,
    )
