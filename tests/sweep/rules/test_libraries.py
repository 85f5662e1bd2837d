"""The libraries that the guide names are recognized: their stores, their compression and their views."""

import importlib

import pytest

from cutheal.harness.sweep.effects.exemptions import BY_CACHE, BY_SESSION_STORE
from cutheal.harness.sweep.in_process.responses import ResponseParts, response_of_view, response_to_exception
from tests.sweep.rules.projects import project_in, verdicts

pytestmark = [pytest.mark.slow, pytest.mark.frameworks]

STORES = {
    "POST /flask-session": BY_SESSION_STORE,
    "POST /flask-caching": BY_CACHE,
    "stores_checks.py::test_django_redis": BY_CACHE,
    "POST /starsessions": BY_SESSION_STORE,
    "GET /fastapi-cache": BY_CACHE,
    "POST /litestar-session": BY_SESSION_STORE,
    "GET /litestar-cache": BY_CACHE,
}


def test_the_writes_of_session_stores_and_caches_are_exempt_and_a_views_own_is_not(tmp_path, shop_redis_port):
    for library in (
        "flask_session",
        "flask_caching",
        "django_redis",
        "starsessions",
        "fastapi_cache",
        "litestar",
    ):
        pytest.importorskip(library)
    run = project_in(tmp_path, redis_port=shop_redis_port).sweep("stores_checks.py")
    writes = run.report["writes"]
    assert {write["operation"]: write["reason"] for write in writes if write["status"] == "exempt"} == STORES
    assert verdicts(run) == {("own", "lost_write")}


@pytest.mark.parametrize(("encoding", "library"), [("br", "brotli"), ("zstd", "zstandard")])
def test_a_compressed_response_is_compared_by_its_text(encoding, library):
    parts = ResponseParts()
    parts.start(200, [("Content-Encoding", encoding)])
    parts.add_body(pytest.importorskip(library).compress(b"saved " * 50))
    assert parts.summarize().text.endswith(b"saved " * 50)


def test_a_flask_view_that_a_test_calls_has_the_status_that_it_returns_or_raises():
    flask = pytest.importorskip("flask")
    with flask.Flask(__name__).test_request_context():
        assert response_of_view(flask.redirect("/orders"), None).status == 302
        assert response_of_view(({"error": "gone"}, 410), None).status == 410
    assert (
        response_to_exception(importlib.import_module("werkzeug.exceptions").Conflict(), None).status == 409
    )


def test_a_starlette_view_that_a_test_calls_has_the_status_that_it_returns_or_raises():
    fastapi = pytest.importorskip("fastapi")
    assert response_of_view(fastapi.responses.JSONResponse({}, 201), None).status == 201
    assert response_to_exception(fastapi.HTTPException(409), None).status == 409
