"""Fuzzes a node's WSGI application as a client and as a member. No request may cause a 500.

The suite does not collect this file. Run it with `python -m tests.nodecore.fuzz applications`.
"""

from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.nodecore.fuzz.requests import ALLOWED, requests
from tests.nodecore.runtime.application import WsgiClient, wsgi_client, wsgi_client_with_cp
from tests.nodecore.runtime.scripted import config

BODY_BYTES_MAX = 1024 * 1024
Sent = tuple[str, str, dict[str, object] | bytes, bytes, str, str]


def node(**identity: str) -> Iterator[WsgiClient]:
    limits = type(config().limits)(body_bytes_max=BODY_BYTES_MAX)
    with wsgi_client(node_config=config(limits=limits, **identity), no_outbound=True) as client:
        yield client


@pytest.fixture(scope="module")
def open_node() -> Iterator[WsgiClient]:
    """Yield a node without a peer identity, which treats any caller as a member."""
    yield from node()


@pytest.fixture(scope="module")
def guarded_node() -> Iterator[WsgiClient]:
    """Yield a node that identifies members by a header."""
    yield from node(identity_header="X-Member", identity_value="secret")


@pytest.fixture(scope="module")
def node_with_cp() -> Iterator[WsgiClient]:
    """Yield a node with a single-node CP layer."""
    with wsgi_client_with_cp(body_bytes_max=BODY_BYTES_MAX) as (client, _):
        yield client


def check(client: WsgiClient, sent: list[Sent], **more: str) -> None:
    """Send the requests in order, so that each can run into state left by earlier ones."""
    for method, path, query, body, content_type, agent in sent:
        headers = {"Content-Type": content_type, "User-Agent": agent, **more}
        response = client(method, path, query, body=body, headers=headers)
        assert response.status in ALLOWED, (response, method, path, query, body[:100])
        assert b"Traceback" not in response.body
        assert response.status < 400 or method == "HEAD" or response.body


@given(st.lists(requests, min_size=1, max_size=25))
def test_node_without_identity_survives_any_request(open_node: WsgiClient, sent: list[Sent]) -> None:
    check(open_node, sent)


@given(st.lists(requests, min_size=1, max_size=25))
def test_node_with_cp_survives_any_request(node_with_cp: WsgiClient, sent: list[Sent]) -> None:
    check(node_with_cp, sent)


@given(st.lists(requests, min_size=1, max_size=25))
def test_node_with_identity_survives_any_client_request(guarded_node: WsgiClient, sent: list[Sent]) -> None:
    check(guarded_node, sent)


@given(st.lists(requests, min_size=1, max_size=25), st.sampled_from(["127.0.0.1:1", "", "nobody"]))
def test_node_with_identity_survives_any_member_request(
    guarded_node: WsgiClient, sent: list[Sent], source: str
) -> None:
    """These include forwarded requests."""
    check(guarded_node, sent, **{"X-Member": "secret", "Request-Source": source, "X-Ring": source})
