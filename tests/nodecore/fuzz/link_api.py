"""Fuzzes the embedded backend's API, with a stateful model and with arbitrary bytes.

The suite does not collect this file. Run it with `python -m tests.nodecore.fuzz link_api`.
"""

import json
from pathlib import Path
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule, run_state_machine_as_test

from cutheal.harness.network.proxies.embedded.toxics import TOXIC_TYPES
from tests.network.proxies.contract.backend import Response, Server

names = st.sampled_from(["p", "q", "p-s1-s2"])
listens = st.sampled_from(["127.0.0.1:0", "localhost:0", "[::1]:0"])
odd_addresses = st.sampled_from(
    ["", "127.0.0.1", "127.0.0.1:99999", "127.0.0.1:http:80", "nobody:1", "0.0.0.0:0"]
)
upstreams = st.sampled_from(["127.0.0.1:9", "localhost:9"])
toxic_names = st.sampled_from(["t", "u"])
numbers = st.integers(min_value=-(2**63), max_value=2**63 - 1)
small = st.integers(min_value=0, max_value=1000)
json_values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text(max_size=10),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=8), inner, max_size=3),
    max_leaves=8,
)
odd_bodies = st.binary(max_size=60) | json_values.map(lambda value: json.dumps(value).encode())
paths = st.sampled_from(
    ["/version", "/reset", "/populate", "/proxies", "/proxies/p", "/proxies/p/toxics", "/proxies/p/toxics/t"]
) | st.text(st.characters(min_codepoint=33, max_codepoint=126), max_size=20).map(lambda text: f"/{text}")
methods = st.sampled_from(["GET", "POST", "PATCH", "DELETE", "PUT", "HEAD", "OPTIONS", "BREW"])
ALLOWED_STATUSES = {200, 201, 204, 301, 400, 403, 404, 405, 409, 413, 417, 431}
"""A 500 is allowed too, but only for an address that cannot be listened on, as in Toxiproxy."""


@st.composite
def toxic_bodies(draw: st.DrawFn) -> dict[str, Any]:
    """Generate a toxic that is valid or nearly valid."""
    type_ = draw(st.sampled_from([*TOXIC_TYPES, "nonsense"]))
    attributes = TOXIC_TYPES[type_].attributes if type_ in TOXIC_TYPES else ("a",)
    body: dict[str, Any] = {
        "type": type_,
        "attributes": {name: draw(small | numbers | json_values) for name in attributes},
    }
    return body | draw(
        st.fixed_dictionaries(
            {},
            optional={
                "name": toxic_names,
                "stream": st.sampled_from(["upstream", "downstream", "UpStream", "sideways"]),
                "toxicity": st.floats(min_value=0, max_value=1) | json_values,
            },
        )
    )


def is_allowed(response: Response) -> bool:
    """Return whether a response is acceptable. A 500 for an internal error is not, and has no JSON body."""
    is_refusal = response.status == 500 and isinstance(response.json, dict) and "error" in response.json
    return response.status in ALLOWED_STATUSES or is_refusal


class ApiStateMachine(RuleBasedStateMachine):
    """Sends requests, and tracks which proxies and toxics should exist according to the responses."""

    def __init__(self, server: Server) -> None:
        super().__init__()
        self.server = server
        self.model: dict[str, set[str]] = {}

    def request(self, method: str, path: str, body: object = None) -> Response:
        response = self.server.request(method, path, body)
        assert is_allowed(response), (method, path, body, response)
        return response

    @rule(
        name=names, listen=listens | odd_addresses, upstream=upstreams | odd_addresses, enabled=st.booleans()
    )
    def create(self, name: str, listen: str, upstream: str, enabled: bool) -> None:
        body = {"name": name, "listen": listen, "upstream": upstream, "enabled": enabled}
        response = self.request("POST", "/proxies", body)
        if response.status == 201:
            assert name not in self.model
            self.model[name] = set()

    @rule(named=st.lists(names, unique=True, max_size=3), listen=listens, upstream=upstreams)
    def populate(self, named: list[str], listen: str, upstream: str) -> None:
        body = [{"name": name, "listen": listen, "upstream": upstream} for name in named]
        response = self.request("POST", "/populate", body)
        assert response.status == 201, response
        state = {
            proxy["name"]: {toxic["name"] for toxic in proxy["toxics"]}
            for proxy in response.json["proxies"] or []
        }
        assert state.keys() == set(named)
        self.model |= state

    @rule(
        name=names, listen=listens | odd_addresses, upstream=upstreams | odd_addresses, enabled=st.booleans()
    )
    def update(self, name: str, listen: str, upstream: str, enabled: bool) -> None:
        response = self.request(
            "PATCH", f"/proxies/{name}", {"listen": listen, "upstream": upstream, "enabled": enabled}
        )
        assert (response.status == 404) == (name not in self.model)

    @rule(name=names)
    def delete(self, name: str) -> None:
        assert self.request("DELETE", f"/proxies/{name}").status == (204 if name in self.model else 404)
        self.model.pop(name, None)

    @rule(name=names, body=toxic_bodies())
    def add_toxic(self, name: str, body: dict[str, Any]) -> None:
        response = self.request("POST", f"/proxies/{name}/toxics", body)
        if response.status == 200:
            assert response.json["name"] not in self.model[name]
            self.model[name].add(response.json["name"])

    @rule(name=names, toxic=toxic_names, body=toxic_bodies())
    def update_toxic(self, name: str, toxic: str, body: dict[str, Any]) -> None:
        response = self.request("PATCH", f"/proxies/{name}/toxics/{toxic}", body)
        assert (response.status == 404) == (toxic not in self.model.get(name, ()))

    @rule(name=names, toxic=toxic_names)
    def remove_toxic(self, name: str, toxic: str) -> None:
        exists = toxic in self.model.get(name, ())
        response = self.request("DELETE", f"/proxies/{name}/toxics/{toxic}")
        assert response.status == (204 if exists else 404)
        if exists:
            self.model[name].discard(toxic)

    @rule()
    def reset(self) -> None:
        """A proxy that cannot listen aborts the reset, after an arbitrary subset of the others was reset."""
        is_done = self.request("POST", "/reset").status == 204
        state = self.fetch_state()
        assert all(
            not state[name] or (state[name] == had and not is_done) for name, had in self.model.items()
        )
        self.model = state

    @rule(method=st.sampled_from(["GET", "HEAD", "OPTIONS", "PUT", "BREW"]), path=paths, body=odd_bodies)
    def arbitrary_request(self, method: str, path: str, body: bytes) -> None:
        self.request(method, path, body)

    @invariant()
    def state_matches_the_model(self) -> None:
        assert self.fetch_state() == self.model

    def fetch_state(self) -> dict[str, set[str]]:
        proxies = self.request("GET", "/proxies").json
        return {name: {toxic["name"] for toxic in proxy["toxics"]} for name, proxy in proxies.items()}

    def teardown(self) -> None:
        self.server.clean_up()


def test_any_sequence_of_calls_keeps_the_state_consistent(server: Server) -> None:
    run_state_machine_as_test(lambda: ApiStateMachine(server))  # type: ignore[arg-type]  # any factory works


@given(method=methods, path=paths, body=odd_bodies)
def test_any_body_gets_an_acceptable_response(server: Server, method: str, path: str, body: bytes) -> None:
    response = server.request(method, path, body)
    server.clean_up()
    assert is_allowed(response), (method, path, body, response)


LINES = st.sampled_from(
    [
        *[b"GET /version HTTP/1.1\r\n", b"POST /proxies HTTP/1.0\r\n", b"GET", b"\r\n", b"\r\n\r\n", b"\n"],
        *[
            b"Host: a\r\n",
            b"Content-Length: 5\r\n",
            b"Content-Length: -1\r\n",
            b"Content-Length: 99999999999\r\n",
        ],
        *[b"Transfer-Encoding: chunked\r\n\r\n", b"5\r\nabcde\r\n", b"0\r\n\r\n", b"ffffffffffffffffff\r\n"],
        *[b"Expect: 100-continue\r\n", b"Connection: close\r\n", b": \r\n", b"A" * 9000, b"\x00", b"\xff"],
    ]
)


@given(st.lists(LINES | st.binary(max_size=30), max_size=12).map(b"".join))
def test_arbitrary_bytes_do_not_crash_the_backend(server: Server, raw: bytes) -> None:
    peer = server.send_raw(raw)
    peer.half_close()
    peer.expect_eof_or_reset()
    server.clean_up()
    assert server.request("GET", "/version").status == 200
    assert Path(f"/proc/{server.process.pid}").exists()
