"""Uses Schemathesis to check a node's responses against the OpenAPI document that it serves.

The suite does not collect this file. Install the `fuzz` extra and run
`python -m tests.nodecore.fuzz documented`.
"""

from collections.abc import Iterator, Mapping
from typing import Any

import pytest
import schemathesis
from hypothesis import given
from schemathesis import Case, CheckContext, GenerationMode, Response, checks

from cutheal.nodecore.web.route_table import ROUTES
from tests.nodecore.runtime.node_process import NodeProcess, node_process


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """Yield a standalone node with default settings, which treats any caller as a member."""
    with node_process(tmp_path_factory.mktemp("node"), "--name", "s1", *ANY_PORT) as started:
        yield started
        assert "event=request_failed" not in started.log_text()


@pytest.fixture(scope="module")
def api(node: NodeProcess) -> schemathesis.BaseSchema:
    """Return the OpenAPI document that the node serves."""
    return schemathesis.openapi.from_url(f"{node.ready['client_url']}/openapi.json")


def never_500(_context: CheckContext, response: Response, _case: Case[Any]) -> None:
    """Fail on a 500, which indicates a bug. 501 and 503 are documented responses."""
    assert response.status_code != 500, response.text


ANY_PORT = ("--client-port", "0")
CHECKS: list[Any] = [
    never_500,
    checks.status_code_conformance,
    checks.content_type_conformance,
    checks.response_headers_conformance,
    checks.response_schema_conformance,
]


@pytest.mark.parametrize(("method", "path"), [*ROUTES])
def test_responses_conform_to_the_openapi_document(
    method: str, path: str, api: schemathesis.BaseSchema, node: NodeProcess
) -> None:
    """Both valid and invalid requests must get a documented status and body."""
    operation = api[path][method]
    for mode in GenerationMode if has_inputs(operation.definition.raw) else (GenerationMode.POSITIVE,):

        @given(operation.as_strategy(generation_mode=mode))
        def send(case: Case[Any]) -> None:
            if "udpPort" in (case.query or {}):  # Otherwise the node would push to a random address.
                case.query["udpPort"] = 0
            case.call_and_validate(session=node.session, checks=CHECKS)

        send()


def has_inputs(definition: Mapping[str, Any]) -> bool:
    """Return whether an operation has parameters or a body from which invalid requests can be generated."""
    return bool(definition.get("parameters") or "requestBody" in definition)
