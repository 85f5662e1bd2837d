"""Every route has a test, and every `endpoint` mark names a route."""

from tests.nodecore.runtime.endpoints import ROUTES, endpoints


def test_endpoint_marks_match_the_route_table() -> None:
    assert sorted(endpoints()) == sorted(ROUTES)
