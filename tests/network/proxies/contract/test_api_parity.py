"""The embedded backend and Toxiproxy give the same responses to the same requests."""

import json
import re
from collections.abc import Iterator
from string import Template

import pytest

from tests.network.proxies.contract.api_scripts import DECODING, NEW, POPULATING, PROXIES, ROUTES, TOXICS
from tests.network.proxies.contract.backend import Response, Server
from tests.network.proxies.contract.backend_pool import Servers

PORT = re.compile(rb"127\.0\.0\.1:[1-9][0-9]*")
DECODER_MESSAGE = re.compile(rb'(bad request body: )(?:[^"\\]|\\.)*')
PLACEHOLDERS = {
    "MANY": json.dumps([{"name": f"p{number}"} for number in range(30)]).replace("}", ", NEW}"),
    "LONG": f'"{"x" * 1_000_000}"',
    "DEEP": "[" * 100_000,
    "NEW": NEW,
}


@pytest.fixture(scope="module")
def backends(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Server, Server]]:
    with Servers(tmp_path_factory.mktemp("alike")) as servers:
        yield servers.get("real"), servers.get("embedded")


def scripts() -> dict[str, str]:
    """Return each script by the first sentence of its comment."""
    paragraphs = f"{PROXIES}{TOXICS}{POPULATING}{DECODING}{ROUTES}".strip().split("\n\n")
    return {paragraph.partition(".")[0].removeprefix("# "): paragraph for paragraph in paragraphs}


def expand_body(server: Server, body: str = "") -> bytes:
    """Replace the placeholders that `api_scripts` describes."""
    for name, text in PLACEHOLDERS.items():
        body = body.replace(name, text)
    addresses = {name: proxy.listen for name, proxy in server.api.proxies().items()} if "$" in body else {}
    return Template(body).safe_substitute(addresses, api=server.api.api_address).encode()


@pytest.mark.parametrize("script", scripts().values(), ids=scripts())
def test_both_backends_give_the_same_responses(backends: tuple[Server, Server], script: str) -> None:
    """Each script ends with a comparison of all proxies."""
    calls = re.sub(r"(?m)^#.*\n", "", script).replace("\n    ", " ").splitlines()
    try:
        for line in [*calls, "200 GET /proxies"]:
            status, method, path, *body = line.split(" ", 3)
            real, embedded = (
                normalized(server.request(method, path, expand_body(server, *body))) for server in backends
            )
            assert (str(real[0]), embedded) == (status, real), line
    finally:
        for server in backends:
            server.clean_up()


def test_the_embedded_backend_rejects_crashing_toxics_and_updates_atomically(
    backends: tuple[Server, Server],
) -> None:
    _, embedded = backends
    embedded.add_proxy()
    for body in ({"type": "slicer"}, {"type": "bandwidth", "attributes": {"rate": -1}}):
        assert embedded.request("POST", "/proxies/p/toxics", body).status == 400
    before = embedded.add_toxic("latency", latency=1, toxicity=0.5)
    partly_invalid = {"attributes": {"latency": 77, "jitter": "x"}, "toxicity": 0.9}
    assert embedded.request("PATCH", "/proxies/p/toxics/t", partly_invalid).status == 400
    assert embedded.request_ok("GET", "/proxies/p/toxics/t") == before
    embedded.clean_up()


def normalized(response: Response) -> tuple[int, object, object]:
    """Return a response without its port numbers and the JSON decoder's message."""
    body = DECODER_MESSAGE.sub(rb"\1", PORT.sub(b"127.0.0.1:PORT", response.body))
    value = json.loads(body, object_pairs_hook=list) if body[:1] in (b"{", b"[") else body
    headers = [response.headers.get(name) for name in ("content-type", "location")]
    return response.status, headers, value
