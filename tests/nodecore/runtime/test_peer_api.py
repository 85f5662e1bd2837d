"""The peer API and the observer endpoints: identity, message bodies, state and probes."""

import json

import pytest

from cutheal.nodecore.config import Limits
from cutheal.nodecore.core.model.events import NodeEffect, NodeEvent, PeerReply, PeerRequest, Tick
from cutheal.nodecore.core.model.messages import (
    Accepted,
    DigestAnswer,
    PeerAnswer,
    Report,
    ReportAnswer,
    ServiceStatus,
    SyncDelete,
    Verify,
    VerifyDigest,
)
from cutheal.nodecore.runtime.wire.nacos_constants import NAMING_PREFIX
from cutheal.nodecore.web.route_table import ROUTES
from tests.nodecore.runtime.application import WsgiClient, wsgi_client
from tests.nodecore.runtime.scripted import ScriptedCore, config

DATUM = f"{NAMING_PREFIX}/distro/datum"
DATUMS = f"{NAMING_PREFIX}/distro/datums"
REPORT = "/nacos/v1/core/cluster/report"
KEY = "com.alibaba.nacos.naming.iplist.ephemeral.public##DEFAULT_GROUP@@a"
SENT = json.dumps(
    {KEY: {"key": KEY, "value": {"instanceList": [{"ip": "10.0.0.1", "port": 80}]}, "timestamp": 1}}
).encode()


@pytest.mark.requirement("R15")
@pytest.mark.endpoint("PUT /nacos/v1/ns/distro/datum", "GET /nacos/v1/ns/distro/datum")
@pytest.mark.endpoint("DELETE /nacos/v1/ns/distro/datum", "GET /nacos/v1/ns/distro/datums")
def test_datums_are_stored_read_and_deleted_as_nacos_does(client: WsgiClient) -> None:
    """Nacos sends PUT with a false gzip header and GET with a JSON body. DELETE is our extension (R12)."""
    false_header = {"Content-Encoding": "gzip", "Content-Type": "application/json;charset=UTF-8"}
    stored = client("PUT", DATUM, body=SENT, headers=false_header)
    assert (stored.status, stored.body) == (200, b"ok")
    pulled = client("GET", DATUM, body=json.dumps({"keys": f"{KEY},absent"}).encode())
    snapshot = client("GET", DATUMS, "encoding=UTF-8&nofix=1")
    assert [*pulled.json()] == [*snapshot.json()] == [KEY]
    assert client("DELETE", DATUM, body=json.dumps({"keys": KEY}).encode()).body == b"ok"
    assert client("GET", DATUM, body=json.dumps({"keys": KEY}).encode()).json() == {}
    assert client("GET", DATUMS).json() == {}, "Nacos receives only live data"
    removed = client("GET", DATUMS, headers={"X-Verify": "versions"}).json()[KEY]
    assert removed["deleted"] > removed["filled"], "our own nodes also receive tombstones"


@pytest.mark.requirement("R15")
@pytest.mark.endpoint("POST /nacos/v1/core/cluster/report")
def test_invalid_or_nonmember_report_is_rejected_inside_the_envelope(client: WsgiClient) -> None:
    illegal = client("POST", REPORT, body=b"{}")
    assert (illegal.status, illegal.json()["code"], illegal.json()["data"]) == (200, 400, None)
    nonmember = client("POST", REPORT, body=b'{"ip":"10.9.9.9","port":8848,"state":"UP"}')
    assert nonmember.json() == {"code": 200, "message": None, "data": "false"}


@pytest.mark.requirement("R15")
@pytest.mark.endpoint("POST /nacos/v1/ns/service/status")
def test_service_status_is_accepted_only_from_members() -> None:
    """A status from one of our own nodes does not reach the core, so it triggers no status in return."""
    path = "/nacos/v1/ns/service/status"
    received: list[tuple[str, object]] = []

    def script(event: NodeEvent) -> list[NodeEffect]:
        if not isinstance(event, PeerRequest):
            return []
        received.append((event.source, event.message))
        return [PeerReply(event.request_id, Accepted())]

    status = {"clientIP": "10.0.0.1:1", "statuses": '{"namespaceId":"n","serviceName2Checksum":{"g@@s":"c"}}'}
    with wsgi_client(ScriptedCore(script)) as client:
        assert client("POST", path, body=json.dumps(status).encode()).body == b"ok"
        assert (
            client("POST", path, body=json.dumps(status).encode(), headers={"X-Call-Id": "s2-1"}).body
            == b"ok"
        )
    assert received == [("10.0.0.1:1", ServiceStatus(namespace="n", checksums=(("g@@s", "c"),)))]
    with wsgi_client() as client:
        nonmember = client("POST", path, body=json.dumps(status).encode())
        assert (nonmember.status, "not on the list of members" in nonmember.text) == (400, True)
        for wrong in ({}, {"clientIP": 1}, status | {"statuses": "{"}, status | {"statuses": "[]"}):
            assert client("POST", path, body=json.dumps(wrong).encode()).status == 400


@pytest.mark.endpoint("PUT /nacos/v1/ns/distro/checksum", "PUT /nacos/v1/ns/distro/digest")
def test_a_message_reaches_the_core_with_its_source() -> None:
    """The source is the report's address, the `source` parameter, or else the Request-Source header."""
    seen: list[PeerRequest] = []

    def script(event: NodeEvent) -> list[NodeEffect]:
        if not isinstance(event, PeerRequest):
            return []
        seen.append(event)
        answers: dict[type, PeerAnswer] = {
            Report: ReportAnswer(),
            VerifyDigest: DigestAnswer(agrees=False, buckets=(3,)),
        }
        return [PeerReply(event.request_id, answers.get(type(event.message), Accepted()))]

    with wsgi_client(ScriptedCore(script)) as client:
        client("POST", REPORT, body=b'{"address":"10.0.0.1:1"}')
        ring = {"X-Ring": "10.0.0.1:1, 10.0.0.2:2"}
        client(
            "PUT",
            f"{NAMING_PREFIX}/distro/checksum",
            {"source": "10.0.0.2:2"},
            body=b'{"k":"m"}',
            headers=ring,
        )
        client("PUT", f"{NAMING_PREFIX}/distro/checksum", {"source": "10.0.0.2:2"}, body=b"{}")
        summary = b'{"listed":["a"],"gone":["b"],"written":7,"settled":5}'
        digest = client("PUT", f"{NAMING_PREFIX}/distro/digest", {"source": "10.0.0.2:2"}, body=summary)
        client("DELETE", DATUM, body=b'{"keys":"a,b"}', headers={"Request-Source": "10.0.0.3:3"})
        client("DELETE", DATUM, body=b'{"keys":"a"}')
    assert [event.source for event in seen] == ["10.0.0.1:1", *["10.0.0.2:2"] * 3, "10.0.0.3:3", ""]
    assert seen[1].message == Verify(checksums=(("k", "m"),), ring=("10.0.0.1:1", "10.0.0.2:2"))
    assert seen[2].message == Verify(checksums=(), ring=None)
    assert seen[3].message == VerifyDigest(listed=("a",), gone=("b",), written=7, settled=5)
    assert digest.json() == {"agrees": False, "buckets": [3]}
    assert seen[4].message == SyncDelete(("a", "b"))


@pytest.mark.parametrize(("method", "path"), [route for route in ROUTES if ROUTES[route].api == "peer"])
def test_without_the_identity_a_peer_call_is_forbidden(method: str, path: str) -> None:
    settings = config(identity_header="X-Who", identity_value="us")
    with wsgi_client(node_config=settings) as client:
        missing = client(method, path)
        wrong = client(method, path, headers={"X-Who": "you"})
        right = client(method, path, headers={"X-Who": "us"})
    assert (missing.status, wrong.status) == (403, 403)
    assert "X-Who" in missing.text
    assert right.status != 403


def test_a_forwarded_request_needs_the_identity_and_a_client_does_not() -> None:
    settings = config(identity_header="X-Who", identity_value="us")
    forwarded = {"User-Agent": "Nacos-Server:1.4.2"}
    with wsgi_client(node_config=settings) as client:
        client.assert_exchanges("POST instance?A1 -> 403", forwarded)
        client.assert_exchanges("POST instance?A1 -> 200", forwarded | {"X-Who": "us"})
        client.assert_exchanges("""
            POST instance?A1 -> 200
            GET /cutheal/state -> 200""")


@pytest.mark.endpoint("GET /cutheal/state")
def test_state_endpoint_reports_members_and_services(client: WsgiClient) -> None:
    client.assert_exchanges("""
        GET /cutheal/state -> having {"digest": "d41d8cd98f00b204e9800998ecf8427e"}
        POST instance?A1&metadata=k=v -> ok
        GET /cutheal/state?data=false -> {
            "name": "s1", "address": "127.0.0.1:8848", "profile": "corrected", "loaded": true,
            "stalled": false, "members": [{"address": "127.0.0.1:8848", "state": "UP", "reports_failed": 0}],
            "ring": ["127.0.0.1:8848"], "pending": 0, "calls": 0, "merges_owed": [], "requests": 0}
        GET /cutheal/state -> having {"services": {"public##DEFAULT_GROUP@@a": [
            {"ip": "10.0.0.1", "port": 80, "cluster": "DEFAULT", "healthy": true, "enabled": true,
             "weight": 1.0, "metadata": {"k": "v"}}]}}""")
    state = client("GET", "/cutheal/state").json()
    outline = client("GET", "/cutheal/state", {"data": "false"}).json()
    assert state["digest"] != "d41d8cd98f00b204e9800998ecf8427e"
    assert state.keys() - outline.keys() == {"services", "persistent", "digest"}
    assert outline == {name: state[name] for name in outline}


@pytest.mark.endpoint("POST /cutheal/probe", "GET /cutheal/probe")
def test_probe_ids_are_remembered_up_to_a_limit() -> None:
    core = ScriptedCore()
    with wsgi_client(core, config(limits=Limits(probe_ids_max=2))) as client:
        for probe_id in ("A", "B", "C"):
            assert client("POST", "/cutheal/probe", {"id": probe_id}).json() == {"id": probe_id}
        seen = client("GET", "/cutheal/probe", {"id": "A,B,C,D"}).json()["seen"]
    assert (seen["A"], seen["D"]) == (None, None)
    assert seen["B"] <= seen["C"]
    assert [e for e, _ in core.events if not isinstance(e, Tick)] == []
