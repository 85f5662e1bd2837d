"""The operator API: metrics, members, switches, and the effect of each switch."""

from collections.abc import Iterator

import pytest

from cutheal.nodecore.runtime.wire.nacos_constants import CLUSTER_PREFIX, NAMING_PREFIX
from tests.nodecore.runtime.application import A1, INSTANCE, WsgiClient, wsgi_client

SWITCHES = f"{NAMING_PREFIX}/operator/switches"


@pytest.fixture
def client() -> Iterator[WsgiClient]:
    """Yield a client of a loaded standalone node with one instance."""
    with wsgi_client() as client:
        client("POST", INSTANCE, A1)
        yield client


@pytest.mark.endpoint("GET /nacos/v1/ns/operator/metrics", "GET /nacos/v1/ns/ops/metrics")
@pytest.mark.parametrize("prefix", ["operator", "ops"])
def test_metrics_report_service_and_instance_counts(client: WsgiClient, prefix: str) -> None:
    """The nine fields are those of Nacos. `cpu` and `mem` are fractions of the machine's capacity."""
    metrics = client("GET", f"{NAMING_PREFIX}/{prefix}/metrics").json()
    machine = [metrics.pop(name) for name in ("cpu", "load", "mem")]
    assert metrics == {
        "status": "UP",
        "serviceCount": 1,
        "instanceCount": 1,
        "raftNotifyTaskCount": 0,
        "responsibleServiceCount": 1,
        "responsibleInstanceCount": 1,
    }
    assert all(isinstance(value, float) and value >= 0 for value in machine)


@pytest.mark.requirement("R14")
def test_metrics_and_switches_work_before_loading(unloaded_client: WsgiClient) -> None:
    """Operators must be able to reach a node that fails to start, while clients still get 503."""
    unloaded_client.assert_exchanges("""
        GET operator/metrics -> having {"status": "STARTING"}
        GET /nacos/v1/core/cluster/health -> having {"data": "STARTING"}
        PUT operator/switches?entry=overriddenServerStatus&value=UP&debug=true -> ok
        GET operator/metrics -> having {"status": "UP"}
        GET instance/list?serviceName=a -> 503""")


@pytest.mark.requirement("R9")
@pytest.mark.endpoint("GET /nacos/v1/ns/operator/distro/server", "GET /nacos/v1/ns/ops/distro/server")
@pytest.mark.endpoint("GET /nacos/v1/ns/operator/servers", "GET /nacos/v1/ns/ops/servers")
@pytest.mark.parametrize("prefix", ["operator", "ops"])
def test_owner_and_server_list_are_reported(client: WsgiClient, prefix: str) -> None:
    """These responses have no envelope. Even an unregistered service has an owner."""
    servers = '{"servers": [{"address": "127.0.0.1:8848", "state": "UP"}]}'
    client.assert_exchanges(f"""
        GET {prefix}/distro/server?serviceName=a -> {{"responsibleServer": "127.0.0.1:8848"}}
        GET {prefix}/distro/server?serviceName=never -> {{"responsibleServer": "127.0.0.1:8848"}}
        GET {prefix}/servers -> having {servers}
        GET {prefix}/servers?healthy=true -> having {servers}""")


@pytest.mark.requirement("R16")
@pytest.mark.endpoint("GET /nacos/v1/ns/health/server", "GET /nacos/v1/ns/health/checkers")
@pytest.mark.endpoint("GET /nacos/v1/core/cluster/nodes", "GET /nacos/v1/core/cluster/simple/nodes")
@pytest.mark.endpoint("GET /nacos/v1/core/cluster/health", "GET /nacos/v1/core/cluster/self/health")
@pytest.mark.endpoint("GET /nacos/v1/core/cluster/self", "GET /nacos/v1/core/cluster/lookup")
def test_node_reports_its_health_and_members(client: WsgiClient) -> None:
    client.assert_exchanges("""
        GET health/server -> {"msg": "s1 is UP, services: 1"}
        GET health/checkers -> having {"TCP": {"type": "TCP"}}
        GET /nacos/v1/core/cluster/health -> {"code": 200, "message": null, "data": "UP"}
        GET /nacos/v1/core/cluster/self/health -> {"code": 200, "message": null, "data": "UP"}

        # As in Nacos, `keyword` matches a prefix of the address.
        GET /nacos/v1/core/cluster/nodes -> having {"code": 200, "message": null, "data": [
            {"ip": "127.0.0.1", "port": 8848, "state": "UP", "address": "127.0.0.1:8848"}]}
        GET /nacos/v1/core/cluster/nodes?keyword=127.0.0.1:8 -> having {"data": [{}]}
        GET /nacos/v1/core/cluster/nodes?keyword=8848 -> having {"data": []}
        GET /nacos/v1/core/cluster/nodes?keyword=10. -> having {"data": []}
        GET /nacos/v1/core/cluster/simple/nodes -> having {"data": ["127.0.0.1:8848"]}

        # A statically configured member list is always healthy.
        GET /nacos/v1/core/cluster/lookup -> having {
            "data": {"type": "configuration", "place": "", "healthy": true, "failures": 0, "problem": ""}}""")
    assert client("GET", f"{CLUSTER_PREFIX}/self").json()["data"]["address"] == "127.0.0.1:8848"


# Switches.


@pytest.mark.endpoint("GET /nacos/v1/ns/operator/switches", "GET /nacos/v1/ns/ops/switches")
@pytest.mark.endpoint("PUT /nacos/v1/ns/operator/switches", "PUT /nacos/v1/ns/ops/switches")
@pytest.mark.parametrize("prefix", ["operator", "ops"])
def test_switches_can_be_set_and_read(client: WsgiClient, prefix: str) -> None:
    client.assert_exchanges(f"""
        GET {prefix}/switches -> having {{
            "clientBeatInterval": 5000, "defaultCacheMillis": 3000, "defaultPushCacheMillis": 10000,
            "distroThreshold": 0.7, "healthCheckEnabled": true, "lightBeatEnabled": true, "pushEnabled": true,
            "overriddenServerStatus": null, "pushPythonVersion": "0.4.3", "limitedUrlMap": {{}}}}""")
    for entry, shown in (
        ("clientBeatInterval&value=7000", '"clientBeatInterval": 7000'),
        ("pushCacheMillis&value=20000", '"defaultPushCacheMillis": 20000'),
        ("defaultCacheMillis&value=1000", '"defaultCacheMillis": 1000'),
        ("check&value=false", '"healthCheckEnabled": false'),
        ("healthCheckEnabled&value=TRUE", '"healthCheckEnabled": true'),
        ("distro&value=false", '"distroEnabled": false'),
        ("pushEnabled&value=false", '"pushEnabled": false'),
        ("lightBeatEnabled&value=false", '"lightBeatEnabled": false'),
        ("healthCheckTimes&value=5", '"checkTimes": 5'),
        ("distroThreshold&value=0.5", '"distroThreshold": 0.5'),
        ("masters&value=10.0.0.1, 10.0.0.2", '"masters": ["10.0.0.1", "10.0.0.2"]'),
        ("pushVersion&value=java:1.2.3", '"pushJavaVersion": "1.2.3"'),
        ("limitedUrlMap&value=/nacos/v1/x:502,/y:404", '"limitedUrlMap": {"/nacos/v1/x": 502, "/y": 404}'),
        ("overriddenServerStatus&value=READ_ONLY", '"overriddenServerStatus": "READ_ONLY"'),
        ("overriddenServerStatus&value=null", '"overriddenServerStatus": null'),
        ('batch&value={"pushEnabled":true,"checkTimes":4}', '"pushEnabled": true, "checkTimes": 4'),
        ('batch&value={"healthCheckWhiteList":["g@@s"]}', '"healthCheckWhiteList": ["g@@s"]'),
        ('batch&value={"defaultPushCacheMillis":12000}', '"defaultPushCacheMillis": 12000'),
    ):
        client.assert_exchanges(f"""
            PUT {prefix}/switches?debug=true&entry={entry} -> ok
            GET {prefix}/switches -> having {{{shown}}}""")


def test_invalid_switch_returns_400_and_changes_nothing(client: WsgiClient) -> None:
    """Unlike Nacos, the node rejects a misspelled entry. A batch is applied atomically."""
    before = client("GET", SWITCHES).json()
    client.assert_exchanges("""
        PUT operator/switches -> 400 naming 'entry'
        PUT operator/switches?entry=typo&value=1 -> 400 naming entry 'typo' pushEnabled
        PUT operator/switches?entry=pushEnabled&value=maybe -> 400 naming pushEnabled true false 'maybe'
        PUT operator/switches?entry=pushCacheMillis&value=9999 -> 400 naming pushCacheMillis 10000 '9999'
        PUT operator/switches?entry=defaultCacheMillis&value=x -> 400 naming defaultCacheMillis 1000 'x'
        PUT operator/switches?entry=clientBeatInterval&value=999999999999999999999999999999
            -> 400 naming clientBeatInterval 1 '999
        PUT operator/switches?entry=distroThreshold&value=nan -> 400 naming distroThreshold 0 1 'nan'
        PUT operator/switches?entry=overriddenServerStatus&value=SO_SO
            -> 400 naming overriddenServerStatus null UP, DOWN, 'SO_SO'
        PUT operator/switches?entry=pushVersion&value=cobol:1.2.3
            -> 400 naming pushVersion go|java|python|c|csharp:x.y.z 'cobol:1.2.3'
        PUT operator/switches?entry=limitedUrlMap&value=/x:9000 -> 400 naming limitedUrlMap 100 599 '/x:9000'
        PUT operator/switches?entry=limitedUrlMap&value=/x:000000200999 -> 400 naming limitedUrlMap 100 599
        PUT operator/switches?entry=batch&value=nonsense -> 400 naming value JSON
        PUT operator/switches?entry=batch&value={"masters":["\\ud800"]} -> 400 naming masters
        PUT operator/switches?entry=batch&value={"name":"x"} -> 400 naming value batch 'name' 'x'
        PUT operator/switches?entry=batch&value={"pushEnabled":false,"checkTimes":"x"}&debug=true -> 400""")
    assert client("GET", SWITCHES).json() == before


def test_switches_affect_beat_and_list_responses(client: WsgiClient) -> None:
    client.assert_exchanges("""
        PUT operator/switches?entry=clientBeatInterval&value=1500&debug=true -> ok
        PUT operator/switches?entry=lightBeatEnabled&value=false&debug=true -> ok
        PUT instance/beat?A1
            -> {"clientBeatInterval": 1500, "code": 10200, "lightBeatEnabled": false}
        PUT operator/switches?entry=defaultCacheMillis&value=4000&debug=true -> ok
        GET instance/list?serviceName=a -> having {"cacheMillis": 4000}""")


@pytest.mark.parametrize(
    ("status", "reads", "writes"),
    [
        ("UP", 200, 200),
        ("DOWN", 503, 503),
        ("PAUSED", 503, 503),
        ("READ_ONLY", 200, 503),
        ("WRITE_ONLY", 503, 200),
    ],
)
def test_overridden_status_blocks_clients_but_not_operators(
    client: WsgiClient, status: str, reads: int, writes: int
) -> None:
    """Members are never blocked, and the override can be removed."""
    client.assert_exchanges(f"""
        PUT operator/switches?entry=overriddenServerStatus&value={status}&debug=true -> ok
        GET instance/list?serviceName=a -> {reads}
        GET catalog/service?serviceName=a -> {reads}
        POST instance?A1 -> {writes}
        PATCH instance?A1 -> {writes}
        POST service?serviceName=b -> {writes}""")
    assert client("POST", INSTANCE, A1, headers={"User-Agent": "Nacos-Server:1.4.2"}).status == 200
    client.assert_exchanges(f"""
        GET operator/metrics -> having {{"status": "{status}"}}
        PUT operator/switches?entry=overriddenServerStatus&value=null&debug=true -> ok
        GET instance/list?serviceName=a -> 200""")
