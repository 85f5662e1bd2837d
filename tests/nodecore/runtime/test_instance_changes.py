"""Updates to registered data: PATCH, metadata batches and service metadata."""

from collections.abc import Iterator

import pytest

from tests.nodecore.runtime.application import A1, INSTANCE, WsgiClient, wsgi_client


@pytest.fixture
def client() -> Iterator[WsgiClient]:
    """Yield a client of a node with two instances of one service."""
    with wsgi_client() as client:
        client.assert_exchanges("""
            POST instance?A1&metadata={"k":"v","x":"y"} -> ok
            POST instance?ip=10.0.0.2&A1&metadata={"k":"v","x":"y"} -> ok""")
        yield client


@pytest.mark.endpoint("PATCH /nacos/v1/ns/instance")
@pytest.mark.parametrize("in_form", [False, True])
@pytest.mark.parametrize(
    ("parameter", "field", "value"),
    [
        ("weight=8", "weight", 8.0),
        ('metadata={"new":"1"}', "metadata", {"new": "1"}),
        ("metadata={}", "metadata", {}),
        ("healthy=False", "healthy", False),
    ],
)
def test_patch_changes_only_the_given_field(
    client: WsgiClient, in_form: bool, parameter: str, field: str, value: object
) -> None:
    before = client("GET", INSTANCE, A1).json()
    client.assert_exchanges(f"PATCH instance?A1&{parameter} -> ok", in_form=in_form)
    assert client("GET", INSTANCE, A1).json() == before | {field: value}


@pytest.mark.endpoint("PATCH /nacos/v1/ns/instance")
def test_patch_can_disable_an_instance_but_never_registers_one(client: WsgiClient) -> None:
    """`enable` is an alias of `enabled`."""
    client.assert_exchanges("""
        PATCH instance?A1&enabled=false -> ok
        GET instance/list?serviceName=a -> having {"hosts": [{"ip": "10.0.0.2"}]}
        PATCH instance?A1&enable=true&app=shop -> ok
        GET instance/list?serviceName=a -> having {"hosts": [{"ip": "10.0.0.1"}, {"ip": "10.0.0.2"}]}
        PATCH instance?ip=10.0.0.9&A1&weight=2
            -> 400 instance not found: 10.0.0.9:80 in cluster DEFAULT of DEFAULT_GROUP@@a
        PATCH instance?A1&weight=heavy -> 400""")


@pytest.mark.endpoint("PUT /nacos/v1/ns/instance/metadata/batch")
@pytest.mark.endpoint("DELETE /nacos/v1/ns/instance/metadata/batch")
def test_metadata_batch_updates_and_removes_only_the_given_keys(client: WsgiClient) -> None:
    client.assert_exchanges("""
        # Only the given instances change, and they keep their other keys.
        PUT instance/metadata/batch?serviceName=a&metadata={"k":"new","n":"1"}&
            instances=[{"ip":"10.0.0.1","port":"80"},{"ip":"10.9.9.9","port":1}]
            -> {"updated": ["10.0.0.1:80:unknown:DEFAULT:ephemeral"]}
        GET instance?A1 -> having {"metadata": {"k": "new", "n": "1", "x": "y"}}
        GET instance?ip=10.0.0.2&A1 -> having {"metadata": {"k": "v", "x": "y"}}""")
    all_of_them = """
        PUT instance/metadata/batch?serviceName=a&metadata={"k":"new","n":"1"}&
            consistencyType=ephemeral&instances=[] -> {"updated": [
                "10.0.0.1:80:unknown:DEFAULT:ephemeral", "10.0.0.2:80:unknown:DEFAULT:ephemeral"]}"""
    client.assert_exchanges(all_of_them, in_form=True)
    client.assert_exchanges("""
        GET instance?ip=10.0.0.2&A1 -> having {"metadata": {"k": "new", "n": "1", "x": "y"}}

        # DELETE removes keys regardless of their values.
        DELETE instance/metadata/batch?serviceName=a&metadata={"k":""}&consistencyType=ephemeral
            -> {"updated": ["10.0.0.1:80:unknown:DEFAULT:ephemeral", "10.0.0.2:80:unknown:DEFAULT:ephemeral"]}
        GET instance?A1 -> having {"metadata": {"n": "1", "x": "y"}}
        GET instance?ip=10.0.0.2&A1 -> having {"metadata": {"n": "1", "x": "y"}}""")


@pytest.mark.endpoint("PUT /nacos/v1/ns/instance/metadata/batch")
def test_empty_or_invalid_metadata_batch_changes_nothing(client: WsgiClient) -> None:
    before = client("GET", INSTANCE, A1).json()
    client.assert_exchanges("""
        PUT instance/metadata/batch?serviceName=a&metadata=k=w -> {"updated": []}
        PUT instance/metadata/batch?serviceName=a&metadata=k=w&consistencyType=persist -> {"updated": []}
        PUT instance/metadata/batch?serviceName=a&metadata=k=w&instances=[] -> {"updated": []}
        PUT instance/metadata/batch?serviceName=a&metadata= -> 400 naming 'metadata'
        PUT instance/metadata/batch?serviceName=a&metadata=k=w&consistencyType=both
            -> 400 naming consistencyType ephemeral persist 'both'
        PUT instance/metadata/batch?serviceName=a&metadata=k=w&instances={ -> 400 naming instances JSON
        PUT instance/metadata/batch?serviceName=a&metadata=k=w&instances={} -> 400 naming instances list
        PUT instance/metadata/batch?serviceName=a&metadata=k=w&instances=[1]
            -> 400 naming instances object integer
        PUT instance/metadata/batch?serviceName=a&metadata=k=w&instances=[{"ip":"10.0.0.1"}]
            -> 400 naming instances port null
        PUT instance/metadata/batch?serviceName=x&metadata=k=w
            -> 404 naming no service DEFAULT_GROUP@@x found!""")
    assert before["metadata"]["k"] == "v"
    assert client("GET", INSTANCE, A1).json() == before


@pytest.mark.endpoint("PUT /nacos/v1/ns/service")
def test_service_update_replaces_metadata_and_rejects_invalid_values(client: WsgiClient) -> None:
    """This also works for a service that was created implicitly by its instances."""
    client.assert_exchanges("""
        PUT service?serviceName=a&protectThreshold=0.5&metadata={"owner":"x"}&selector={"type":"none"} -> ok
        GET service?serviceName=a -> having {"protectThreshold": 0.5, "metadata": {"owner": "x"}}
        PUT service?serviceName=a&protectThreshold=0 -> ok
        GET service?serviceName=a -> having {"metadata": {}}
        PUT service?serviceName=x&protectThreshold=0 -> 400 naming service DEFAULT_GROUP@@x not found!
        PUT service?serviceName=a -> 400 naming 'protectThreshold'
        PUT service?serviceName=a&protectThreshold=2 -> 400 naming protectThreshold 0 1 2.0
        PUT service?serviceName=a&protectThreshold=0&selector={"type":"label"}
            -> 400 naming selector none label
        PUT service?serviceName=a&protectThreshold=0&selector={ -> 400 naming selector JSON""")


@pytest.mark.endpoint("PUT /nacos/v1/ns/service", "GET /nacos/v1/ns/instance/list")
def test_protect_threshold_lists_all_instances_as_healthy(client: WsgiClient) -> None:
    """This keeps the few healthy instances from being overloaded."""
    client.assert_exchanges("""
        PATCH instance?A1&healthy=false -> ok
        GET instance/list?serviceName=a
            -> having {"hosts": [{"ip": "10.0.0.1", "healthy": false}, {"ip": "10.0.0.2", "healthy": true}]}
        GET instance/list?serviceName=a&healthyOnly=True -> having {"hosts": [{"ip": "10.0.0.2"}]}
        PUT service?serviceName=a&protectThreshold=0.5 -> ok
        GET instance/list?serviceName=a
            -> having {"hosts": [{"ip": "10.0.0.1", "valid": true}, {"ip": "10.0.0.2", "valid": true}]}
        GET instance/list?serviceName=a&healthyOnly=true -> having {"hosts": [{}, {}]}""")
