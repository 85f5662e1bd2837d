"""The service lists, catalog and status endpoints that operators and the console use."""

from collections.abc import Iterator

import pytest

from cutheal.nodecore.runtime.wire.nacos_constants import NAMING_PREFIX
from tests.nodecore.runtime.application import LIST, WsgiClient, wsgi_client


@pytest.fixture
def client() -> Iterator[WsgiClient]:
    """Yield a client of a node with three services in two groups, and a fourth in another namespace."""
    with wsgi_client() as client:
        client.assert_exchanges("""
            POST instance?A1 -> ok
            POST instance?ip=10.0.0.2&A1&healthy=false&clusterName=c1 -> ok
            POST instance?serviceName=b&ip=10.0.0.3&port=80&enabled=false -> ok
            POST instance?serviceName=c&ip=10.0.0.4&port=80&groupName=g1 -> ok
            POST instance?ip=10.9.9.9&A1&namespaceId=other -> ok""")
        yield client


@pytest.mark.endpoint("GET /nacos/v1/ns/service/list", "GET /nacos/v1/ns/service/names")
def test_services_are_listed_by_group_and_namespace(client: WsgiClient) -> None:
    client.assert_exchanges("""
        # The list has the sorted bare names of one group (the default if omitted). `*` selects all groups.
        GET service/list?pageNo=1&pageSize=10 -> {"doms": ["a", "b"], "count": 2}
        GET service/list?pageNo=1&pageSize=10&groupName=g1 -> {"doms": ["c"], "count": 1}
        GET service/list?pageNo=1&pageSize=10&groupName=* -> {"doms": ["a", "b", "c"], "count": 3}
        GET service/list?pageNo=1&pageSize=10&namespaceId=other -> {"doms": ["a"], "count": 1}
        GET service/list?pageNo=1&pageSize=10&namespaceId=nobodys -> {"doms": [], "count": 0}

        # As in Nacos, a page past the end is empty but still has the full count.
        GET service/list?groupName=*&pageNo=1&pageSize=2 -> {"doms": ["a", "b"], "count": 3}
        GET service/list?groupName=*&pageNo=2&pageSize=2 -> {"doms": ["c"], "count": 3}
        GET service/list?groupName=*&pageNo=3&pageSize=2 -> {"doms": [], "count": 3}
        GET service/list?groupName=*&pageNo=9&pageSize=2 -> {"doms": [], "count": 3}

        # Names are grouped by namespace, and can be filtered by substring or by ownership.
        GET service/names -> {"services": {"other": ["a"], "public": ["a", "b", "c"]}, "count": 4}
        GET service/names?namespaceId=public&expr=g1@@ -> {"services": {"public": ["c"]}, "count": 1}
        GET service/names?responsibleOnly=true
            -> {"services": {"other": ["a"], "public": ["a", "b", "c"]}, "count": 4}
        GET service/names?namespaceId=x -> {"services": {"x": []}, "count": 0}

        # A service that was created without instances counts too.
        POST service?serviceName=empty -> ok
        GET service/list?pageNo=1&pageSize=10 -> {"doms": ["a", "b", "empty"], "count": 3}""")


@pytest.mark.parametrize("path", ["service/list", "catalog/services", "catalog/instances"])
def test_invalid_pagination_returns_400(client: WsgiClient, path: str) -> None:
    client.assert_exchanges(f"""
        GET {path}?serviceName=a&pageSize=1 -> 400 naming 'pageNo'
        GET {path}?serviceName=a&pageNo=1 -> 400 naming 'pageSize'
        GET {path}?serviceName=a&pageNo=0&pageSize=1 -> 400 naming pageNo 1 '0'
        GET {path}?serviceName=a&pageNo=x&pageSize=1 -> 400 naming pageNo 'x'
        GET {path}?serviceName=a&pageNo=1&pageSize=-3 -> 400 naming pageSize '-3'
        GET {path}?serviceName=a&pageNo=1&pageSize={"9" * 30} -> 400 naming pageSize 999""")


@pytest.mark.endpoint("GET /nacos/v1/ns/instance/statuses", "PUT /nacos/v1/ns/service/checksum")
def test_checksum_and_status_endpoints_describe_a_service(client: WsgiClient) -> None:
    checksum = client("GET", LIST, {"serviceName": "a"}).json()["checksum"]
    client.assert_exchanges(f'PUT service/checksum?serviceName=a -> {{"checksum": "{checksum}"}}')
    client.assert_exchanges("""
        PUT service/checksum?serviceName=x -> 404
        GET instance/statuses?key=public%23%23DEFAULT_GROUP@@a&encoding=UTF-8&nofix=1
            -> {"ips": ["10.0.0.1:80_true", "10.0.0.2:80_false"]}
        GET instance/statuses?key=public##DEFAULT_GROUP@@x -> 404
        GET instance/statuses?key=nonsense -> 400 naming nonsense
        GET instance/statuses?key=p##x -> 400 naming x""")


@pytest.mark.endpoint("GET /nacos/v1/ns/catalog/service", "GET /nacos/v1/ns/catalog/instances")
@pytest.mark.endpoint("GET /nacos/v1/ns/catalog/services")
def test_catalog_shows_services_clusters_and_instances(client: WsgiClient) -> None:
    client.assert_exchanges("""
        # A service has the clusters that its instances are in.
        GET catalog/service?serviceName=a -> having {
            "service": {"name": "a", "groupName": "DEFAULT_GROUP", "protectThreshold": 0.0,
                        "selector": {"type": "none"}, "metadata": {}},
            "clusters": [{"name": "DEFAULT"}, {"name": "c1"}]}
        GET catalog/service?serviceName=x -> 404

        # Instances are paginated, and include disabled and unhealthy ones.
        GET catalog/instances?pageNo=1&pageSize=10&serviceName=b&clusterName=DEFAULT
            -> having {"count": 1, "list": [{"enabled": false}]}
        GET catalog/instances?pageNo=1&pageSize=10&serviceName=a&clusterName=c1
            -> having {"list": [{"ip": "10.0.0.2", "healthy": false}]}
        GET catalog/instances?pageNo=2&pageSize=1&serviceName=a -> having {"list": [], "count": 1}

        # `withInstances=false` is what the console's table shows.
        GET catalog/services?pageNo=1&pageSize=10&withInstances=false -> {"count": 3, "serviceList": [
            {"name": "a", "groupName": "DEFAULT_GROUP", "clusterCount": 2, "ipCount": 2,
             "healthyInstanceCount": 1, "triggerFlag": "false"},
            {"name": "b", "groupName": "DEFAULT_GROUP", "clusterCount": 1, "ipCount": 1,
             "healthyInstanceCount": 1, "triggerFlag": "false"},
            {"name": "c", "groupName": "g1", "clusterCount": 1, "ipCount": 1,
             "healthyInstanceCount": 1, "triggerFlag": "false"}]}""")
    query = "pageNo=1&pageSize=10&withInstances=true&serviceNameParam=a"
    (detailed,) = client("GET", f"{NAMING_PREFIX}/catalog/services", query).json()
    assert detailed["serviceName"] == "a"
    assert [host["ip"] for host in detailed["clusterMap"]["c1"]["hosts"]] == ["10.0.0.2"]


@pytest.mark.endpoint("GET /nacos/v1/ns/catalog/services")
@pytest.mark.parametrize(
    ("parameter", "found"),
    [
        ("serviceNameParam=mpt", "empty"),
        ("groupNameParam=g1", "c"),
        ("instance=10.0.0.3", "b"),
        ("instance=10.0.0.3:80", "b"),
        ("instance=10.0.0.3:81", ""),
        ("hasIpCount=true", "a b c"),
    ],
)
def test_catalog_can_be_filtered(client: WsgiClient, parameter: str, found: str) -> None:
    client.assert_exchanges("POST service?serviceName=empty&protectThreshold=0.5 -> ok")
    query = f"pageNo=1&pageSize=10&withInstances=false&{parameter}"
    lines = client("GET", f"{NAMING_PREFIX}/catalog/services", query).json()["serviceList"]
    assert [line["name"] for line in lines] == found.split()


@pytest.mark.endpoint("PUT /nacos/v1/ns/health", "PUT /nacos/v1/ns/health/instance")
@pytest.mark.parametrize("path", ["health", "health/instance"])
def test_health_cannot_be_set_manually_while_checks_are_active(client: WsgiClient, path: str) -> None:
    """Nacos also refuses this unless the checker is NONE."""
    client.assert_exchanges(f"""
        PUT {path}?A1&healthy=false -> 400 health check is still working, service: DEFAULT_GROUP@@a
        PUT {path}?serviceName=x&A1&healthy=false -> 404
        PUT {path}?A1 -> 400""")


@pytest.mark.requirement("R14")
def test_catalog_returns_503_before_loading(unloaded_client: WsgiClient) -> None:
    response = unloaded_client("GET", f"{NAMING_PREFIX}/service/list", {"pageNo": 1, "pageSize": 1})
    assert (response.status, response.headers["X-Outcome"]) == (503, "definite")
