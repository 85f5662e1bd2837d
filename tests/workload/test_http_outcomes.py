"""Which outcome a history records for each HTTP response to a write or a delete."""

import json
import re
from contextlib import closing

import aiohttp
import httpx
import pytest
import requests

from cutheal import ExternalProgram, Indeterminate, Refused, Wsgi, http_route
from cutheal.harness.checkers.history import Call
from cutheal.harness.programs.external import http_client
from cutheal.harness.workload.clients import FunctionClient


def make_app(_node):
    """Respond with the status and the location that the path names. See `target_for`."""

    def app(environ, start_response):
        named = re.fullmatch(r"/(\d+)-(\w*)", environ["PATH_INFO"])
        status, location = named.groups() if named else (200, "")
        start_response(f"{status} Status", [("Location", bytes.fromhex(location).decode())])
        return [json.dumps("a page").encode()]

    return app


@pytest.fixture(scope="module")
def nodes(cluster_factory_module):
    return cluster_factory_module(program=ExternalProgram(Wsgi(make_app)), nodes=2).nodes


def target_for(nodes, status, location=""):
    """Return a path that needs no quoting, so that the model "eventual" bypasses `requests`."""
    s1, s2 = nodes
    return f"/{status}-{location.format(s1=s1.plan, s2=s2.plan).encode().hex()}"


def outcome_of(node, functions, f, key):
    with closing(FunctionClient(functions, node.plan, http_client, node.program.no_answer)) as client:
        try:
            client.do(Call(f=f, key=key, value="v"))
        except (Refused, Indeterminate) as error:
            return type(error)
    return None


OTHER_NODE = "http://{s2.address}/"
LOGIN_PAGES = ("/login", "/accounts/login/?next=/x", "/users/sign_in", "/wp-login.php", "/oauth2/start")


@pytest.mark.parametrize(
    ("status", "location", "expected"),
    [
        *((status, "", Indeterminate) for status in (408, 499, 504)),
        *((status, "", Refused) for status in (400, 409, 429)),
        *((status, OTHER_NODE, Indeterminate) for status in (301, 302, 303)),
        *((status, OTHER_NODE, Refused) for status in (307, 308)),
        (302, "//{s1.links[s2]}/", Indeterminate),
        (302, "http://s2:no-port/", Indeterminate),
        (301, "/moved", Refused),
        *((302, page, Refused) for page in LOGIN_PAGES),
        (303, "http://{s2.address}/login", Refused),
        (302, "/authors/login-history", None),
        (302, "", None),
        (302, "/done", None),
        (303, "http://{s1.address}/done", None),
        (303, "http://LOCALHOST:{s1.port}/done", None),
        (303, "http://s1:{s1.port}/done", None),
    ],
)
def test_the_outcome_of_a_route_follows_from_the_response(nodes, status, location, expected):
    route, key = http_route("/{key}"), target_for(nodes, status, location).removeprefix("/")
    changes = [(model, f) for model in ("eventual", "map") for f in ("write", "delete")] + [("set", "add")]
    assert {outcome_of(nodes[0], route[model], f, key) for model, f in changes} == {expected}


def test_the_body_of_a_redirect_to_another_node_is_no_value(nodes):
    key = target_for(nodes, 302, OTHER_NODE).removeprefix("/")
    assert outcome_of(nodes[0], http_route("/{key}")["map"], "read", key) is Indeterminate


def with_node_api(api, key, _value):
    return api.put(key)


def with_requests(api, key, _value):
    with requests.Session() as session:
        session.trust_env = False
        return session.put(api.url + key, timeout=30)


def with_httpx(api, key, _value):
    return httpx.put(api.url + key, trust_env=False, verify=False, timeout=30)


async def with_aiohttp(api, key, _value):
    async with aiohttp.ClientSession() as session, session.post(api.url + key) as response:
        return response


@pytest.mark.parametrize("write", [with_node_api, with_requests, with_httpx, with_aiohttp])
@pytest.mark.parametrize(
    ("status", "location", "expected"),
    [
        (200, "", None),
        (303, "/done", None),
        (302, OTHER_NODE, Indeterminate),
        (302, "/login", Indeterminate),
        (408, "", Indeterminate),
        (503, "", Indeterminate),
    ],
)
def test_a_returned_response_can_leave_the_outcome_open(nodes, write, status, location, expected):
    assert outcome_of(nodes[0], {"write": write}, "write", target_for(nodes, status, location)) is expected


@pytest.mark.parametrize(("write", "expected"), [(with_requests, None), (with_node_api, Indeterminate)])
def test_a_307_is_acknowledged_only_if_the_client_repeats_the_write(nodes, write, expected):
    assert outcome_of(nodes[0], {"write": write}, "write", target_for(nodes, 307, OTHER_NODE)) is expected


def without_result(api, key, _value):
    api.put(key)


def after_a_login(api, key, _value):
    api.put(key)
    api.put("/200-")


@pytest.mark.parametrize(
    ("write", "status", "location", "expected"),
    [
        (without_result, 302, "/login", Indeterminate),
        (without_result, 308, "/with-a-slash/", Indeterminate),
        (without_result, 303, "/done", None),
        (after_a_login, 302, "/login", None),
        (with_requests, 401, "", Indeterminate),
    ],
)
def test_a_write_is_not_acknowledged_if_its_last_request_was_turned_away(
    nodes, write, status, location, expected
):
    assert outcome_of(nodes[0], {"write": write}, "write", target_for(nodes, status, location)) is expected
