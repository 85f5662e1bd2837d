"""The embedded backend's routes accept any request body without an internal error."""

import json
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cutheal.harness.machine.event_loop import EventLoop
from cutheal.harness.network.proxies.embedded.http_codec import (
    ApiRequest,
    ApiResponse,
)
from cutheal.harness.network.proxies.embedded.routes import Routes
from tests.messages import says

values = st.recursive(
    st.none() | st.booleans() | st.integers(-(10**20), 10**20) | st.floats() | st.text(max_size=10),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=5), inner, max_size=4),
    max_leaves=20,
)
texts = st.binary(max_size=60) | st.text('{}[]",:\\u0019.eE+-truefalsn \n', max_size=60).map(str.encode)


@pytest.fixture(scope="module")
def routes() -> Iterator[Routes]:
    """Yield routes with one disabled proxy."""
    loop = EventLoop()
    created = Routes(loop, seed=1)
    send(created, "POST", "/proxies", b'{"name": "p", "upstream": "127.0.0.1:9", "enabled": false}')
    yield created
    created.close()
    loop.close()


def send(routes: Routes, method: str, path: str, body: bytes) -> ApiResponse:
    return routes.handle(ApiRequest(method, path, user_agent="", body=body, keeps_alive=True))


@given(texts | values.map(lambda value: json.dumps(value).encode()))
def test_an_arbitrary_body_gets_a_400(routes: Routes, body: bytes) -> None:
    assert send(routes, "POST", "/proxies/p/toxics", body).status == 400


@given(st.text(max_size=10) | st.sampled_from(["\ud800", "<&>", "\u2028"]))
def test_any_upstream_string_is_returned_as_it_was_sent(routes: Routes, upstream: str) -> None:
    body = json.dumps({"upstream": upstream, "enabled": False}).encode()
    result = send(routes, "PATCH", "/proxies/p", body)
    if result.status == 200:  # unless it is the address of another machine
        assert json.loads(result.body)["upstream"] == upstream.replace("\ud800", "\ufffd")


def test_the_error_names_the_invalid_field(routes: Routes) -> None:
    for body, expected_words in (
        (b'{"type": 1}', ["str", "int", "$.type"]),
        (b'{"type": "latency", "attributes": {"jitter": 1.5}}', ["jitter", "int", "float"]),
        (b'{"type": "latency"', [19]),
    ):
        result = json.loads(send(routes, "POST", "/proxies/p/toxics", body).body)
        assert result["status"] == 400
        assert says(result["error"], *expected_words)
