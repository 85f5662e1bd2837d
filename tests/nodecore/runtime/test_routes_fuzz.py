"""Fuzzes all routes. No request may cause a 500 or expose a traceback."""

from collections.abc import Iterator

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.nodecore.fuzz.applications import check, node
from tests.nodecore.fuzz.requests import agents, bodies, content_types, methods, paths, queries
from tests.nodecore.runtime.application import WsgiClient

REQUESTS = 1500
PER_EXAMPLE = 25
ROUTES_PER_PAYLOAD = 5
"""Each generated payload goes to this many routes, because generating costs ten times as much as sending."""

Content = tuple[dict[str, object] | bytes, bytes, str, str]
contents = st.tuples(queries, bodies, content_types, agents)
route_lists = st.lists(st.tuples(methods, paths), min_size=ROUTES_PER_PAYLOAD, max_size=ROUTES_PER_PAYLOAD)


@pytest.fixture(scope="module")
def client() -> Iterator[WsgiClient]:
    yield from node()


@settings(
    max_examples=REQUESTS // PER_EXAMPLE,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large, HealthCheck.large_base_example],
)
@given(
    st.lists(
        st.tuples(contents, route_lists),
        min_size=PER_EXAMPLE // ROUTES_PER_PAYLOAD,
        max_size=PER_EXAMPLE // ROUTES_PER_PAYLOAD,
    )
)
def test_no_request_causes_a_500(
    client: WsgiClient, sent: list[tuple[Content, list[tuple[str, str]]]]
) -> None:
    for content, routes in sent:
        check(client, [(*route, *content) for route in routes])
