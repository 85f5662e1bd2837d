import litestar.testing
import pytest
import redis
import starlette.testclient
import stores


@pytest.fixture(autouse=True)
def empty():
    with redis.from_url(stores.URL) as client:
        client.flushall()


@pytest.mark.parametrize("path", ["/flask-session", "/flask-caching", "/own"])
def test_flask(path):
    assert stores.with_flask().test_client().post(path).status_code == 200


def test_django_redis():
    stores.with_django_redis()


@pytest.mark.parametrize(("method", "path"), [("POST", "/starsessions"), ("GET", "/fastapi-cache")])
def test_fastapi(method, path):
    with starlette.testclient.TestClient(stores.with_fastapi()) as client:
        assert client.request(method, path).is_success


@pytest.mark.parametrize(("method", "path"), [("POST", "/litestar-session"), ("GET", "/litestar-cache")])
def test_litestar(method, path):
    with litestar.testing.TestClient(stores.with_litestar()) as client:
        assert client.request(method, path).is_success
