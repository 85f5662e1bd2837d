"""The API for persistent instances, services and switches on a node with CP enabled."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from cutheal.nodecore.consistency.protocol import ReadRequest, WriteRequest
from cutheal.nodecore.consistency.service import naming_groups
from cutheal.nodecore.core.model.commands import CommandKind
from cutheal.nodecore.core.model.datum_keys import SWITCH_KEY, metadata_key, persistent_key
from cutheal.nodecore.core.model.events import RecordsApplied, RecordsRestored
from cutheal.nodecore.core.model.records import Datum, Instance, Instances, Service, SwitchDomain
from cutheal.nodecore.errors import NoLeader, OutcomeUnknown
from tests.doubles.local_cp import LocalCp
from tests.nodecore.runtime.application import A1, INSTANCE, WsgiClient, WsgiResponse, wsgi_client_with_cp

PERSISTENT = A1 | {"ephemeral": "false"}

Node = tuple[WsgiClient, LocalCp]


@pytest.fixture
def node() -> Iterator[Node]:
    """Yield a client of a node that has the persistent instance A1, and the node's CP layer."""
    with wsgi_client_with_cp() as (client, cp):
        client.assert_exchanges("POST instance?A1&ephemeral=false&weight=2 -> ok")
        yield client, cp


@pytest.mark.requirement("R19")
def test_a_persistent_instance_is_registered_changed_listed_and_deregistered(node: Node) -> None:
    node[0].assert_exchanges("""
        POST instance?ip=10.0.0.2&A1 -> ok
        PATCH instance?A1&enabled=false -> ok
        GET instance/list?serviceName=a -> having {"hosts": [{"ip": "10.0.0.2", "ephemeral": true}]}
        PATCH instance?A1&ephemeral=false&weight=3&enabled=true&metadata=k=v -> ok
        GET instance/list?serviceName=a -> having {"hosts": [
            {"ip": "10.0.0.2", "ephemeral": true, "weight": 1.0, "metadata": {}},
            {"ip": "10.0.0.1", "ephemeral": false, "weight": 3.0, "metadata": {"k": "v"}}]}
        PATCH instance?A1&ephemeral=false&weight=4 -> ok
        GET instance?A1 -> having {"weight": 4.0, "metadata": {"k": "v"}}
        PATCH instance?A1&ephemeral=false&healthy=false -> 400 naming healthy
        PATCH instance?ip=10.0.0.9&A1&ephemeral=false&weight=3 -> 400 naming 10.0.0.9:80
        PUT instance?A1&ephemeral=false -> ok
        GET instance?A1 -> having {"weight": 1.0}
        DELETE instance?A1 -> ok
        GET instance/list?serviceName=a -> having {"hosts": [{}, {}]}
        DELETE instance?A1&ephemeral=false -> ok
        GET instance/list?serviceName=a -> having {"hosts": [{"ip": "10.0.0.2"}]}""")


def test_reads_are_linearizable_unless_stale_is_requested(node: Node) -> None:
    """This applies to reads of one instance or service. Lists never query the CP layer."""
    client, cp = node
    client.assert_exchanges("""
        GET instance?A1&consistency=stale -> 200
        GET service?serviceName=a&consistency=stale -> 200
        GET instance/list?serviceName=a -> 200
        GET instance?A1&consistency=eventual -> 400 naming consistency linearizable stale eventual""")
    assert cp.read == []
    client.assert_exchanges("""
        GET instance?A1 -> 200
        GET service?serviceName=a -> 200""")
    assert [request.consistency for request in cp.read] == ["linearizable"] * 2


def test_persistent_request_never_reaches_the_ephemeral_list_with_the_same_key(node: Node) -> None:
    """The persistent key in the namespace `ephemeral.public` equals the ephemeral key in `public`."""
    node[0].assert_exchanges("""
        POST instance?A1 -> ok
        GET instance?A1&ephemeral=false&namespaceId=ephemeral.public -> 404
        DELETE instance?A1&ephemeral=false&namespaceId=ephemeral.public -> 400 naming ephemeral.public
        GET instance?A1&ephemeral=true -> 200""")


@pytest.mark.endpoint("PUT /nacos/v1/ns/instance/metadata/batch")
def test_metadata_batch_updates_persistent_and_ephemeral_instances(node: Node) -> None:
    node[0].assert_exchanges("""
        POST instance?ip=10.0.0.2&A1 -> ok
        PUT instance/metadata/batch?serviceName=a&metadata=k=v&
            instances=[{"ip":"10.0.0.1","port":80,"ephemeral":false},{"ip":"10.0.0.2","port":80}]
            -> {"updated": ["10.0.0.1:80:unknown:DEFAULT:persist", "10.0.0.2:80:unknown:DEFAULT:ephemeral"]}
        DELETE instance/metadata/batch?serviceName=a&metadata=k=v&consistencyType=persist
            -> {"updated": ["10.0.0.1:80:unknown:DEFAULT:persist"]}
        PUT instance/metadata/batch?serviceName=x&metadata=k=v&consistencyType=persist -> 404
        GET instance/list?serviceName=a -> having {"hosts": [{"metadata": {"k": "v"}}, {"metadata": {}}]}""")


def test_service_writes_go_through_cp(node: Node) -> None:
    client, cp = node
    client.assert_exchanges("""
        POST service?serviceName=b&protectThreshold=0.5 -> ok
        POST service?serviceName=b -> 400 specified service already exists, serviceName : DEFAULT_GROUP@@b
        PUT service?serviceName=b&protectThreshold=0.25&metadata=k=v -> ok
        GET service?serviceName=b -> having {"protectThreshold": 0.25, "metadata": {"k": "v"}}
        POST instance?serviceName=b&ip=10.0.0.2&A1 -> ok
        POST instance?serviceName=b&A1&ephemeral=false -> ok""")
    persistent, service = "naming_persistent_service", "naming_service_metadata"
    assert [request.group for request in cp.written] == [persistent, service, service, service, persistent]
    client.assert_exchanges("""
        DELETE service?serviceName=b -> ok
        GET instance/list?serviceName=b -> having {"hosts": []}
        GET service?serviceName=b -> 404
        DELETE service?serviceName=b -> 400
        PUT service?serviceName=b&protectThreshold=0 -> 400""")


@pytest.mark.endpoint("PUT /nacos/v1/ns/cluster")
@pytest.mark.requirement("R19")
def test_cluster_health_checker_is_validated_and_stored(node: Node) -> None:
    """The password is never shown. An invalid checker must be rejected before it reaches the log."""
    client, cp = node
    client.assert_exchanges("""
        PUT cluster?serviceName=a&clusterName=c1&checkPort=3307&useInstancePort4Check=false&
            healthChecker={"type":"mysql","user":"u","pwd":"secret","cmd":"SELECT 2"} -> ok
        PUT cluster?serviceName=a&clusterName=DEFAULT&
            healthChecker={"type":"HTTP","path":"/health","headers":"a:1|b:2","expectedResponseCode":204}
            -> ok
        GET service?serviceName=a -> having {"clusters": [
            {"name": "DEFAULT", "healthChecker":
                {"type": "HTTP", "path": "/health", "headers": "a:1|b:2", "expectedResponseCode": 204}},
            {"name": "c1", "healthChecker": {"type": "MYSQL", "user": "u", "cmd": "SELECT 2"}}]}
        GET catalog/service?serviceName=a -> having {"clusters": [
            {"name": "DEFAULT"}, {"name": "c1", "defaultCheckPort": 3307, "useIPPort4Check": false}]}""")
    written = len(cp.written)
    client.assert_exchanges("""
        PUT cluster?serviceName=a&clusterName=c&healthChecker=PING
            -> 400 naming healthChecker type TCP, HTTP, MYSQL, NONE 'PING'
        PUT cluster?serviceName=a&clusterName=c&healthChecker={"type":"HTTP","path":"health"}
            -> 400 naming healthChecker path /health 'health'
        PUT cluster?serviceName=a&clusterName=c&healthChecker={"type":"HTTP","headers":"a b:c"}
            -> 400 naming healthChecker headers name:value b:c
        PUT cluster?serviceName=a&clusterName=c&healthChecker={"type":"HTTP","expectedResponseCode":99}
            -> 400 naming expectedResponseCode 100 599 99
        PUT cluster?serviceName=a&clusterName=c&healthChecker={"type":1}
            -> 400 naming healthChecker type string
        PUT cluster?serviceName=a&clusterName=c&healthChecker={ -> 400 naming healthChecker JSON""")
    assert len(cp.written) == written


@pytest.mark.endpoint("PUT /nacos/v1/ns/health", "PUT /nacos/v1/ns/health/instance")
@pytest.mark.requirement("R19")
def test_health_can_be_set_manually_when_the_checker_is_none(node: Node) -> None:
    node[0].assert_exchanges("""
        PUT health/instance?A1&healthy=false
            -> 400 health check is still working, service: DEFAULT_GROUP@@a
        PUT cluster?serviceName=a&clusterName=DEFAULT&healthChecker=NONE -> ok
        PUT health/instance?A1&healthy=false -> ok
        GET instance/list?serviceName=a -> having {"hosts": [{"healthy": false}]}
        PUT health?A1&healthy=true -> ok
        GET instance?A1 -> having {"healthy": true}""")


@pytest.mark.requirement("R19")
def test_manually_set_health_survives_a_restart(node: Node) -> None:
    """The change is in the log, so replaying the log restores it."""
    client, cp = node
    client.assert_exchanges("""
        PUT cluster?serviceName=a&clusterName=DEFAULT&healthChecker=NONE -> ok
        PUT health/instance?A1&healthy=false -> ok""")
    with wsgi_client_with_cp() as (restarted, restarted_cp):
        for request in cp.written:
            restarted_cp.write_async(request)
        restarted.assert_exchanges(
            'GET instance/list?serviceName=a -> having {"hosts": [{"healthy": false}]}'
        )


def test_switch_is_replicated_unless_debug_is_set(node: Node) -> None:
    client, cp = node
    client.assert_exchanges("""
        PUT operator/switches?entry=healthCheckTimes&value=5&debug=true -> ok
        GET operator/switches -> having {"checkTimes": 5}""")
    assert len(cp.written) == 1
    client.assert_exchanges("""
        PUT operator/switches?entry=pushEnabled&value=false -> ok
        GET operator/switches -> having {"pushEnabled": false, "checkTimes": 3}""")


@pytest.mark.parametrize(
    ("failure", "outcome"),
    [(NoLeader("no leader in this partition"), "definite"), (OutcomeUnknown("perhaps"), "indefinite")],
)
def test_without_a_leader_persistent_data_is_refused_and_ephemeral_is_not(
    node: Node, failure: NoLeader | OutcomeUnknown, outcome: str
) -> None:
    """The 503 reports whether the write may have been applied."""
    client, cp = node
    client.assert_exchanges("POST instance?ip=10.0.0.2&A1 -> ok")
    cp.failure = failure
    assert client("POST", INSTANCE, PERSISTENT).headers["X-Outcome"] == outcome
    client.assert_exchanges(f"""
        POST instance?A1&ephemeral=false -> 503 {failure}
        DELETE service?serviceName=a -> 503 {failure}
        GET service?serviceName=a -> 503 {failure}
        GET service?serviceName=a&consistency=stale -> 200
        GET instance/list?serviceName=a -> having {{"hosts": [{{}}, {{}}]}}
        POST instance?ip=10.0.0.2&A1 -> ok
        GET instance?ip=10.0.0.2&A1 -> 200""")


def test_requests_waiting_for_cp_are_limited(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """The next request fails at once, because threads that wait for a quorum cannot serve other clients."""
    client, cp = node
    waiting, answers = cp.write_async, list[WsgiResponse]()

    def nested(request: WriteRequest) -> Any:
        answers.append(client("POST", INSTANCE, PERSISTENT))
        return waiting(request)

    monkeypatch.setattr(cp, "write_async", nested)
    client("POST", INSTANCE, PERSISTENT)
    refused = [response for response in answers if response.status == 503]
    assert [response.headers["X-Outcome"] for response in refused] == ["definite"]
    assert (len(answers), "16 requests" in refused[0].text) == (16, True)


@pytest.mark.endpoint("PUT /cutheal/probe-dial")
@pytest.mark.requirement("R19")
def test_probe_dial_addresses_can_be_changed_at_run_time(node: Node) -> None:
    """Tests use this to cut the prober off from an instance. null removes an entry."""

    def dial(links: dict[str, str | None]) -> WsgiResponse:
        return node[0]("PUT", "/cutheal/probe-dial", body=json.dumps(links).encode())

    assert dial({"127.0.0.7:1": "127.0.0.1:9"}).json() == {"127.0.0.7:1": "127.0.0.1:9"}
    assert dial({"127.0.0.7:1": None, "127.0.0.7:2": "127.0.0.1:10"}).json() == {
        "127.0.0.7:2": "127.0.0.1:10"
    }
    assert dial({"127.0.0.7:1": "nowhere"}).missing_words("ip:port 'nowhere'") == []


@pytest.mark.endpoint("PUT /nacos/v1/ns/health/instances")
def test_health_report_from_a_nonmember_is_rejected(node: Node) -> None:
    """Only members may report health, and only the owner's report is applied."""
    client, path = node[0], "/nacos/v1/ns/health/instances"
    body = {persistent_key("public", "DEFAULT_GROUP@@a"): {"10.0.0.1#80#DEFAULT": False}}
    assert client("PUT", path, {"source": "1.2.3.4:5"}, body=json.dumps(body).encode()).status == 403
    client.assert_exchanges('GET instance/list?serviceName=a -> having {"hosts": [{"healthy": true}]}')
    wrong = client("PUT", path, {"source": "1.2.3.4:5"}, body=b'{"k":{"127.0.0.7":true}}')
    assert (wrong.status, wrong.missing_words("ip#port#cluster 127.0.0.7")) == (400, [])


def test_node_without_cp_names_the_flag_that_enables_it(client: WsgiClient) -> None:
    client.assert_exchanges("""
        POST instance?A1&ephemeral=false -> 501 naming start it with --raft-port
        PUT cluster?serviceName=a&clusterName=c1 -> 501 naming start it with --raft-port""")


# The state machines of the CP groups (R1).


@pytest.mark.requirement("R3")
def test_a_snapshot_carries_all_groups_to_another_node() -> None:
    events: list[RecordsApplied | RecordsRestored] = []
    sources, targets = naming_groups(lambda _: None), naming_groups(events.append)
    records = {
        "naming_persistent_service": Datum(
            key=persistent_key("public", "g@@s"),
            value=Instances((Instance(ip="10.0.0.1", port=1, service="g@@s", ephemeral=False),)),
        ),
        "naming_service_metadata": Datum(
            key=metadata_key("public", "g@@s"), value=Service(namespace="public", name="g@@s")
        ),
        "naming_switch": Datum(key=SWITCH_KEY, value=SwitchDomain(check_times=9)),
    }
    for group in sources:
        datum = records[group.group]
        written = group.on_apply(
            WriteRequest(group=group.group, key=datum.key, kind=CommandKind.PUT, record=datum.value)
        )
        assert written.success
    for source, target in zip(sources, targets, strict=True):
        target.load_snapshot(source.save_snapshot())
        datum = records[target.group]
        assert target.on_request(ReadRequest(group=target.group, key=datum.key)).data == datum
        assert target.save_snapshot() == source.save_snapshot()
    assert [event.group for event in events if isinstance(event, RecordsRestored)] == list(records)
    gone = targets[0].on_apply(
        WriteRequest(
            group="naming_persistent_service",
            key=records["naming_persistent_service"].key,
            kind=CommandKind.REMOVE,
        )
    )
    assert gone.success
    assert events[-1] == RecordsApplied(((records["naming_persistent_service"].key, None),))
