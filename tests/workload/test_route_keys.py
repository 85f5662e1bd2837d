"""The URL to which `http_route` sends each key."""

import json

import pytest

from cutheal import ExternalProgram, Wsgi, http_route


def make_app(_node):
    """Respond to a GET with its own target, and with that of the last other request."""
    last_change = [None]

    def app(environ, start_response):
        if environ["REQUEST_METHOD"] != "GET":
            last_change[0] = environ["REQUEST_URI"]
        start_response("200 OK", [])
        return [json.dumps([environ["REQUEST_URI"], last_change[0]]).encode()]

    return app


@pytest.fixture(scope="module")
def api(cluster_factory_module):
    return cluster_factory_module(program=ExternalProgram(Wsgi(make_app)), nodes=1).nodes[0].api


def targets_of(api, path, key):
    targets = set()
    for model, f in [("eventual", "write"), ("eventual", "delete"), ("map", "write"), ("set", "add")]:
        functions = http_route(path)[model]
        functions[f](api, key, *([] if f == "delete" else ["v"]))
        targets.update(functions["read"](api, key))
    return targets


@pytest.mark.parametrize(
    ("path", "key", "target"),
    [
        ("/keys/{key}", "a#1", "/keys/a%231"),
        ("/keys/{key}", "a/50%#1", "/keys/a/50%25%231"),
        ("/keys/{key}", "a?", "/keys/a%3F"),
        ("/keys/{key}/value", "a?1", "/keys/a%3F1/value"),
        ("/keys/{key}?raw", "a?1", "/keys/a%3F1?raw"),
        ("/keys?name={key}&raw", "a&b#1", "/keys?name=a%26b%231&raw"),
    ],
)
def test_no_part_of_a_key_or_a_route_is_cut_off(api, path, key, target):
    assert targets_of(api, path, key) == {target}


@pytest.mark.parametrize("path", ["/keys/{key}", "/keys?name={key}"])
@pytest.mark.parametrize("key", [7, "a/b", "a:b", "a b", "a%2Fb", "50%", "a+b", "a&b=c", "a?ttl=5", "é"])
def test_any_other_key_is_a_piece_of_the_url(api, path, key):
    as_it_stands, _ = api.get(path.format(key=key)).json()
    assert targets_of(api, path, key) == {as_it_stands}
