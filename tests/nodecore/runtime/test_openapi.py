"""The OpenAPI document at `/openapi.json` matches the route table."""

import re

import msgspec
import pytest

from cutheal.nodecore.runtime.wire.nacos_constants import NAMING_PREFIX
from cutheal.nodecore.web.api_schemas import PARAMETER_SCHEMAS
from cutheal.nodecore.web.openapi import parameters_of
from cutheal.nodecore.web.route_table import ROUTES
from tests.nodecore.runtime.application import WsgiClient

PATH = "/openapi.json"
SNAPSHOT = f"{NAMING_PREFIX}/distro/datums"


@pytest.mark.endpoint("GET /openapi.json")
def test_the_document_has_exactly_the_routes_of_the_table(client: WsgiClient) -> None:
    response = client("GET", PATH)
    assert (response.status, response.json()["openapi"]) == (200, "3.1.0")
    documented = {
        (method.upper(), path): operation
        for path, operations in response.json()["paths"].items()
        for method, operation in operations.items()
    }
    assert set(documented) == set(ROUTES)
    for operation in documented.values():
        assert operation["responses"], operation
        assert operation["summary"], operation
    assert len({operation["operationId"] for operation in documented.values()}) == len(ROUTES)


def test_every_parameter_schema_is_used_by_a_route() -> None:
    used = {name for route in ROUTES.values() for name in parameters_of(route)}
    assert used == set(PARAMETER_SCHEMAS)


@pytest.mark.skipif(msgspec.__version__ == "0.18.5", reason="its schemas do not describe keys")
def test_longest_key_matches_the_documented_schema(client: WsgiClient) -> None:
    """Snapshot readers may rely on the documented maximum length."""
    where = {"namespaceId": "n" * 512, "groupName": "g" * 255, "serviceName": "s" * 255}
    assert (
        client("POST", f"{NAMING_PREFIX}/instance", query=where | {"ip": "10.0.0.1", "port": "80"}).text
        == "ok"
    )
    (key,) = client("GET", SNAPSHOT).json()
    answers = client("GET", PATH).json()["paths"][SNAPSHOT]["get"]["responses"]["200"]["content"]
    keys = answers["application/json"]["schema"]["propertyNames"]
    assert re.fullmatch(keys["pattern"], key)
    assert len(key) <= keys["maxLength"]
