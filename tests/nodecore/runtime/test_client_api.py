"""The Nacos-compatible client API: parameters, bodies, status codes and error messages."""

import json
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from cutheal.nodecore.config import Limits
from cutheal.nodecore.core.model.answers import Answer, Done, Relayed
from cutheal.nodecore.core.model.events import ClientRequest, Forwarder, Reply
from cutheal.nodecore.core.model.messages import Forward
from cutheal.nodecore.core.model.operations import (
    Beat,
    ChangeMetadata,
    DeregisterInstance,
    InstanceWrite,
    PatchInstance,
    RegisterInstance,
    SetHealth,
)
from cutheal.nodecore.core.model.records import Instance
from cutheal.nodecore.runtime.wire.peer_requests import encode_request
from tests.nodecore.runtime.application import A1, BEAT, INSTANCE, LIST, WsgiClient, wsgi_client
from tests.nodecore.runtime.scripted import Script, ScriptedCore, config


@pytest.mark.endpoint("POST /nacos/v1/ns/instance", "GET /nacos/v1/ns/instance/list")
def test_a_registered_instance_is_listed(client: WsgiClient) -> None:
    """The defaults match Nacos, and `ok` is exactly two bytes of plain text."""
    response = client("POST", INSTANCE, A1)
    assert (response.status, response.body) == (200, b"ok")
    assert response.headers["Content-Type"] == "text/plain;charset=UTF-8"
    listed = client("GET", LIST, {"serviceName": "a"})
    assert listed.headers["Content-Type"] == "application/json;charset=UTF-8"
    body = listed.json()
    assert isinstance(body.pop("lastRefTime"), int)
    assert body.pop("checksum")
    assert body == json.loads("""
        {"name": "DEFAULT_GROUP@@a", "dom": "a", "clusters": "", "cacheMillis": 3000,
         "useSpecifiedURL": false, "env": "", "metadata": {}, "hosts": [
            {"ip": "10.0.0.1", "port": 80, "valid": true, "healthy": true, "marked": false, "enabled": true,
             "weight": 1.0, "instanceId": "10.0.0.1#80#DEFAULT#DEFAULT_GROUP@@a", "clusterName": "DEFAULT",
             "serviceName": "a", "ephemeral": true, "metadata": {}}]}""")


@pytest.mark.endpoint("POST /nacos/v1/ns/instance", "PUT /nacos/v1/ns/instance")
@pytest.mark.parametrize("in_form", [False, True])
@pytest.mark.parametrize("method", ["POST", "PUT"])
def test_parameters_are_accepted_in_query_or_form(client: WsgiClient, in_form: bool, method: str) -> None:
    parameters = 'groupName=g1&clusterName=c1&weight=2.5&enable=True&healthy=false&metadata={"k":"v","n":1}'
    client.assert_exchanges(f"{method} instance?A1&{parameters} -> ok", in_form=in_form)
    client.assert_exchanges("""
        GET instance/list?serviceName=g1@@a -> having {"hosts": [
            {"clusterName": "c1", "weight": 2.5, "enabled": true, "metadata": {"k": "v", "n": "1"}}]}""")


@pytest.mark.endpoint("GET /nacos/v1/ns/instance", "DELETE /nacos/v1/ns/instance")
def test_unknown_disabled_and_deregistered_instances_are_not_listed(client: WsgiClient) -> None:
    client.assert_exchanges("""
        # An unknown service is an empty list of four fields, the clusters echoed exactly.
        GET instance/list?serviceName=never&clusters=c1,c2
            -> {"name": "DEFAULT_GROUP@@never", "clusters": "c1,c2", "cacheMillis": 3000, "hosts": []}

        # A disabled instance is not listed, but can be read; `False` is Python's spelling.
        POST instance?A1&enabled=False&metadata=a=1,b=2 -> ok
        GET instance/list?serviceName=a -> having {"hosts": []}
        GET instance?A1&cluster=DEFAULT
            -> {"service": "DEFAULT_GROUP@@a", "ip": "10.0.0.1", "port": 80, "clusterName": "DEFAULT",
                "weight": 1.0, "healthy": true, "instanceId": "10.0.0.1#80#DEFAULT#DEFAULT_GROUP@@a",
                "metadata": {"a": "1", "b": "2"}}

        # A lookup of one instance reports which part of its name is unknown.
        GET instance?ip=10.0.0.9&A1 -> 404 no matched ip found!
        GET instance?A1&cluster=c9 -> 404 no ips found for cluster c9 in service DEFAULT_GROUP@@a
        GET instance?serviceName=never&A1 -> 404 no service DEFAULT_GROUP@@never found!

        # Deregistering an unknown instance succeeds.
        DELETE instance?serviceName=never&A1 -> ok
        POST instance?A1 -> ok
        GET instance/list?serviceName=a -> having {"hosts": [{}]}
        DELETE instance?A1&clusterName=DEFAULT -> ok
        GET instance/list?serviceName=a -> having {"hosts": []}

        # Persistent instances require a CP protocol.
        POST instance?A1&ephemeral=false -> 501 naming persistent
        GET instance/list?serviceName=a -> having {"hosts": []}""")


@pytest.mark.endpoint("PUT /nacos/v1/ns/instance/beat")
def test_full_beat_registers_and_light_beat_reports_unknown_instance(client: WsgiClient) -> None:
    """Fields in the beat override the query. The Java client ends its body with an ampersand."""
    client.assert_exchanges('PUT instance/beat?A1 -> {"clientBeatInterval": 5000, "code": 20404}')
    beat = json.dumps({"ip": "10.0.0.7", "port": 81, "cluster": "c9", "weight": 3, "metadata": {"x": "y"}})
    full = client("PUT", BEAT, A1, form={"beat": beat} | {"": ""})
    assert full.json() == {"clientBeatInterval": 5000, "code": 10200, "lightBeatEnabled": True}
    client.assert_exchanges("""
        GET instance/list?serviceName=a
            -> having {"hosts": [{"ip": "10.0.0.7", "port": 81, "clusterName": "c9", "weight": 3.0}]}
        PUT instance/beat?serviceName=a&ip=10.0.0.7&port=81&clusterName=c9 -> having {"code": 10200}""")


def test_default_beat_interval_is_scaled_but_an_explicit_one_is_not() -> None:
    """Both are sent as wall-clock milliseconds, so that third-party clients can follow them."""
    with wsgi_client(node_config=config(time_scale=0.05)) as client:
        client.assert_exchanges("""
            POST instance?A1 -> ok
            PUT instance/beat?A1 -> having {"clientBeatInterval": 250}
            POST instance?A1&metadata=preserved.heart.beat.interval=1000 -> ok
            PUT instance/beat?A1 -> having {"clientBeatInterval": 1000}""")


@pytest.mark.requirement("R26")
@pytest.mark.endpoint("POST /nacos/v1/ns/service", "GET /nacos/v1/ns/service", "DELETE /nacos/v1/ns/service")
def test_services_are_created_read_and_deleted(client: WsgiClient) -> None:
    client.assert_exchanges("""
        POST service?serviceName=svc1&protectThreshold=0.3&metadata=k=v -> ok
        POST service?serviceName=svc1&protectThreshold=0.3&metadata=k=v -> 400 naming already exists
        GET service?serviceName=svc1
            -> {"name": "svc1", "namespaceId": "public", "protectThreshold": 0.3, "metadata": {"k": "v"},
                "selector": {"type": "none"}, "groupName": "DEFAULT_GROUP", "clusters": []}
        GET service?serviceName=nope -> 404
        DELETE service?serviceName=svc1 -> ok
        DELETE service?serviceName=svc1 -> 400""")


def test_unescaped_utf8_is_accepted(client: WsgiClient) -> None:
    """The Go client sends it this way."""
    beat = 'beat={"port":81,"ip":"10.0.0.2","metadata":{"stadt":"Köln"}}'
    client.assert_exchanges(
        f'PUT instance/beat?serviceName=a&{beat} -> having {{"code": 10200}}', in_form=True
    )
    client.assert_exchanges(
        'GET instance/list?serviceName=a -> having {"hosts": [{"metadata": {"stadt": "Köln"}}]}'
    )


def test_namespaces_and_groups_are_isolated(client: WsgiClient) -> None:
    client.assert_exchanges("""
        POST instance?A1 -> ok
        POST instance?ip=10.0.0.2&A1&groupName=g1 -> ok
        POST instance?ip=10.0.0.3&A1&namespaceId=n1 -> ok
        POST instance?ip=10.0.0.4&A1&groupName=g1&namespaceId=n1 -> ok
        GET instance/list?serviceName=a -> having {"hosts": [{"ip": "10.0.0.1"}]}
        GET instance/list?serviceName=a&groupName=g1 -> having {"hosts": [{"ip": "10.0.0.2"}]}
        GET instance/list?serviceName=a&namespaceId=n1 -> having {"hosts": [{"ip": "10.0.0.3"}]}
        GET instance/list?serviceName=a&groupName=g1&namespaceId=n1 -> having {"hosts": [{"ip": "10.0.0.4"}]}
        GET instance/list?serviceName=g1@@a&groupName=g2 -> having {"hosts": [{"ip": "10.0.0.2"}]}
        DELETE instance?A1&namespaceId=n1 -> ok
        GET instance/list?serviceName=a -> having {"hosts": [{}]}""")


def test_clusters_filter_and_are_echoed(client: WsgiClient) -> None:
    """The filter must be echoed verbatim, because the npm client uses it as a cache key."""
    client.assert_exchanges("""
        POST instance?A1&clusterName=DEFAULT -> ok
        POST instance?ip=10.0.0.2&A1&clusterName=c1 -> ok
        POST instance?ip=10.0.0.3&A1&clusterName=c2 -> ok
        GET instance/list?serviceName=a&clusters= -> having {"clusters": "", "hosts": [{}, {}, {}]}
        GET instance/list?serviceName=a&clusters=DEFAULT -> having {"clusters": "DEFAULT", "hosts": [{}]}
        GET instance/list?serviceName=a&clusters=c1,c2 -> having {"clusters": "c1,c2", "hosts": [{}, {}]}
        GET instance/list?serviceName=a&clusters=+c1+,+ -> having {"clusters": " c1 , ", "hosts": [{}]}
        GET instance/list?serviceName=a&clusters=nobody -> having {"clusters": "nobody", "hosts": []}""")


@pytest.mark.endpoint("GET /nacos/v1/ns/service/subscribers")
def test_subscribers_are_listed(client: WsgiClient) -> None:
    script = """
        GET instance/list?serviceName=a&udpPort=54321&clientIP=127.0.0.1&app=shop -> 200
        GET service/subscribers?serviceName=a&pageNo=1&pageSize=10
            -> having {"count": 1, "subscribers": [{"addrStr": "127.0.0.1:54321"}]}"""
    client.assert_exchanges(script, {"User-Agent": "Nacos-Java-Client:v1.4.6"})


def test_invalid_request_returns_400_with_a_one_line_message(client: WsgiClient) -> None:
    client.assert_exchanges("""
        POST instance -> 400 naming 'ip'
        POST instance?ip=10.0.0.1&port=80 -> 400 naming 'serviceName'
        POST instance?port=abc&A1 -> 400 naming port abc 0 65535
        POST instance?port=-1&A1 -> 400 naming port -1
        POST instance?port=70000&A1 -> 400 naming port 70000 65535
        POST instance?ip=10.0.0.300&A1 -> 400 naming ip IPv4 10.0.0.300
        POST instance?ip=a b&A1 -> 400 naming ip a b
        POST instance?A1&weight=heavy -> 400 naming weight heavy
        POST instance?A1&weight=-5 -> 400 naming weight -5.0 0 10000
        POST instance?A1&weight=nan -> 400 naming weight nan
        POST instance?serviceName=bad name!&A1 -> 400 naming serviceName name!
        POST instance?serviceName=@@a&A1 -> 400 naming 'groupName@@serviceName' @@a
        POST instance?A1&clusterName=bad_cluster! -> 400 naming clusterName bad_cluster!
        POST instance?A1&namespaceId=a##b -> 400 naming namespaceId a##b
        POST instance?A1&metadata={oops -> 400 naming metadata JSON
        POST instance?A1&metadata={"a":{}} -> 400 naming metadata.a string object
        POST instance?A1&metadata=oops -> 400 naming metadata k=v oops
        PUT instance/beat?serviceName=a&beat={not json -> 400 naming beat JSON
        PUT instance/beat?serviceName=a&beat={"ip":"10.0.0.1"} -> 400 naming beat port
        GET instance/list -> 400 naming 'serviceName'
        GET service?serviceName=%ff -> 400 naming query UTF-8
        POST service?serviceName=s&protectThreshold=2 -> 400 naming protectThreshold 0 1 2.0
        PUT distro/datum -> 400 naming datums JSON
        PUT distro/checksum -> 400 naming 'source'
        POST /cutheal/probe?id=a b -> 400 naming id 128 'a b'""")


def test_unknown_route_wrong_method_and_oversized_body_are_rejected() -> None:
    with wsgi_client(node_config=config(limits=Limits(body_bytes_max=100))) as client:
        client.assert_exchanges("""
            GET no-such-route -> 404 no such api:GET:/nacos/v1/ns/no-such-route
            PATCH instance/list -> 405 naming PATCH""")
        assert client("PATCH", LIST).headers["Allow"] == "GET, HEAD"
        client.assert_exchanges(
            f"POST instance?A1&metadata=k={'v' * 100} -> 413 naming body 100", in_form=True
        )


def test_trailing_slash_is_ignored_and_head_mirrors_get(client: WsgiClient) -> None:
    listed = client("GET", f"{LIST}/", "serviceName=orders")
    head = client("HEAD", LIST, "serviceName=orders")
    assert (listed.status, head.status, head.text) == (200, 200, "")
    assert head.headers["Content-Length"] == str(len(listed.text))


@pytest.mark.requirement("R14")
def test_node_returns_503_before_loading(unloaded_client: WsgiClient) -> None:
    client = unloaded_client("GET", LIST, {"serviceName": "a"})
    assert (client.status, client.headers["X-Outcome"]) == (503, "definite")
    unloaded_client.assert_exchanges("""
        GET distro/datums -> 503 having {"loaded": false}
        GET /cutheal/state -> having {"loaded": false}""")


@pytest.mark.requirement("R10")
def test_relayed_response_keeps_status_and_body() -> None:
    """This includes a nonstandard HTTP status."""
    relayed = Relayed(status=599, content_type="application/json;charset=UTF-8", body=b"ok")
    with wsgi_client(ScriptedCore(replying_with(lambda _: relayed))) as client:
        response = client("POST", INSTANCE, A1)
    assert (response.status, response.body) == (599, b"ok")
    assert response.headers["Content-Type"] == "application/json;charset=UTF-8"


def test_internal_error_returns_500_without_details() -> None:
    def fail(_request: ClientRequest) -> Answer:
        raise TypeError("a secret of the node")

    with wsgi_client(ScriptedCore(replying_with(fail))) as client:
        response = client("POST", INSTANCE, A1)
    assert response.status == 500
    assert "secret" not in response.text
    assert "request_failed" in response.text


def replying_with(response: Callable[[ClientRequest], Answer]) -> Script:
    """Return a script that replies to every client request with the result of this function."""
    return lambda event: (
        [Reply(event.request_id, response(event))] if isinstance(event, ClientRequest) else []
    )


# A forwarded write must reach the owner exactly as the client sent it (R10).

SERVICE_KEY: dict[str, Any] = {"namespace": "n1", "service": "g1@@a"}
INSTANCE_KEY = SERVICE_KEY | {"ip": "10.0.0.1", "port": 80, "cluster": "c1"}
AWKWARD_METADATA = (("", "ü"), ("a b", "c=d&e,f+%20"), ("k", '{"n": null}'))
INSTANCE_1 = Instance(ip="10.0.0.1", port=80, cluster="c1", service="g1@@a")
WRITES: list[InstanceWrite] = [
    RegisterInstance(namespace="n1", service="g1@@a", instance=INSTANCE_1),
    RegisterInstance(
        namespace="n1",
        service="g1@@a",
        instance=replace(INSTANCE_1, weight=0.1, healthy=False, enabled=False, metadata=AWKWARD_METADATA),
    ),
    DeregisterInstance(**INSTANCE_KEY),
    Beat(**INSTANCE_KEY, instance=None),
    Beat(**INSTANCE_KEY, instance=replace(INSTANCE_1, weight=3.0, metadata=AWKWARD_METADATA)),
    PatchInstance(**INSTANCE_KEY),
    PatchInstance(
        **INSTANCE_KEY,
        new_values=(
            ("weight", 1 / 3),
            ("healthy", True),
            ("enabled", False),
            ("metadata", AWKWARD_METADATA),
            ("app", "shop"),
        ),
    ),
    PatchInstance(**INSTANCE_KEY, new_values=(("metadata", ()),)),
    ChangeMetadata(**SERVICE_KEY, metadata=AWKWARD_METADATA, remove=False, instances=None),
    ChangeMetadata(**SERVICE_KEY, metadata=AWKWARD_METADATA, remove=True, instances=()),
    ChangeMetadata(
        **SERVICE_KEY, metadata=(), remove=False, instances=(INSTANCE_1.identity, ("::1", 0, "c2"))
    ),
    SetHealth(**INSTANCE_KEY, healthy=False),
]
LINE_BYTES_MAX = 8192
"""Servers are not required to accept a longer request line (RFC 9112, section 3)."""


@pytest.mark.requirement("R10")
def test_forwarded_write_round_trips_unchanged() -> None:
    received: list[object] = []
    member = "127.0.0.1:1"

    def record(request: ClientRequest) -> Answer:
        received.append(request.operation)
        assert request.forwarded_by == Forwarder(member, 7)
        return Done()

    with wsgi_client(ScriptedCore(replying_with(record))) as client:
        for operation in WRITES:
            call = encode_request(Forward(operation, 7), member)
            path, _, query = call.target.partition("?")
            headers = dict(call.headers) | {"User-Agent": "Nacos-Server:1.4.2", "Request-Source": member}
            response = client(call.method, path, query, body=call.body or b"", headers=headers)
            assert (response.text, response.headers["X-Written"]) == (
                "ok",
                str(ScriptedCore.max_version_number),
            )
    assert received == WRITES


def test_large_metadata_is_forwarded_in_the_body() -> None:
    """A client's form can be large, but the owner's server rejects long request lines."""
    long = (("k", "v" * 300_000),)
    changes = [
        ChangeMetadata(**SERVICE_KEY, metadata=long, remove=remove, instances=None)
        for remove in (False, True)
    ]
    for operation in (PatchInstance(**INSTANCE_KEY, new_values=(("metadata", long),)), *changes):
        assert len(encode_request(Forward(operation), "127.0.0.1:1").target) < LINE_BYTES_MAX
