"""Turns the responses of several runs into assertions that hold in all of them."""

import re
from collections.abc import Collection, Sequence
from typing import Any

from msgspec.structs import replace

from cutheal.harness.interactive.node_requests import AskNode, NodeResponse

ASSERTED_CHARACTERS_MAX = 200
"""If a text is longer than this, the test asserts only the status."""

ASSERTION_PREFIXES = ("assert response.", "assert result.", "with pytest.raises(")
"""For each request, exactly one line of a generated test begins with one of these."""

_PROGRAM_TIMEOUT_ERRORS = {"TimeoutExpired": "subprocess.TimeoutExpired", "WaitTimeout": "WaitTimeout"}
"""How a test refers to the errors of a program that times out. All other errors come from `requests`."""

_TERM_KEY = re.compile(r"(?:^|[\W_])(?i:term|epoch|ballot)s?$|[a-z](?:Term|Epoch)$")
"""JSON keys such as `term`, `raft_term`, `leader-epoch` and `currentTerm`."""

_TERM_IN_TEXT = r"(?i:term|epoch|ballot)\W{1,3}\d"


class _Wildcard:
    """Equals everything, like `unittest.mock.ANY`, but its `repr()` is valid source code."""

    def __eq__(self, _: object) -> bool:
        return True

    def __hash__(self) -> int:
        return 0

    def __repr__(self) -> str:
        return "ANY"


ANY: Any = _Wildcard()


def generalize(values: Sequence[Any]) -> Any:
    """Return what these JSON values have in common, with `ANY` wherever they differ (anti-unification)."""
    first = values[0]
    if all(value == first for value in values):
        return first
    if all(isinstance(value, dict) and value.keys() == first.keys() for value in values):
        return {key: generalize([value[key] for value in values]) for key in first}
    if all(isinstance(value, list) and len(value) == len(first) for value in values):
        return [generalize(items) for items in zip(*values, strict=True)]
    return ANY


def generalize_responses(runs: Sequence[Sequence[NodeResponse]]) -> list[NodeResponse]:
    """Return, for each request, what its responses in all of these runs have in common."""
    generalized = []
    for responses in zip(*runs, strict=True):
        fields = {
            name: generalize([getattr(response, name) for response in responses])
            for name in NodeResponse.__struct_fields__
        }
        generalized.append(NodeResponse(**fields))
    return generalized


def is_success(response: NodeResponse) -> bool:
    """Return whether the status is exit code 0 or HTTP 2xx."""
    return response.status == 0 or response.status in range(200, 300)


def asserted_part(response: NodeResponse) -> NodeResponse:
    """Return the part of a response that a test checks. The body of an error and a long text are dropped."""
    if is_success(response) and len(response.text) <= ASSERTED_CHARACTERS_MAX:
        return response
    return NodeResponse(status=response.status, error=response.error)


def without_election_results(response: NodeResponse, nodes: Collection[str]) -> NodeResponse:
    """Return a response with `ANY` in place of node names and term numbers.

    They depend on the elections of a run. Trial runs do not reliably reveal that, because a few runs often
    elect the same leader in the same term.
    """
    whole_names = [rf"(?<![\w-]){re.escape(node)}(?![\w-])" for node in nodes]
    election_result = re.compile("|".join([_TERM_IN_TEXT, *whole_names]))

    def mask(value: Any) -> Any:
        if isinstance(value, str):
            return ANY if election_result.search(value) else value
        if isinstance(value, list):
            return [mask(item) for item in value]
        if not isinstance(value, dict):
            return value
        if any(election_result.search(key) for key in value):
            return ANY
        return {key: ANY if _is_term(key, item) else mask(item) for key, item in value.items()}

    return replace(response, json=mask(response.json), text=mask(response.text))


def _is_term(key: str, value: object) -> bool:
    return bool(_TERM_KEY.search(key)) and str(value).isdecimal()  # etcd sends its numbers as strings.


def assertion_source(request: AskNode, expression: str, expected: NodeResponse) -> str:
    """Return the statements that evaluate the expression of a request and check its result."""
    if expected.error:
        exception = _PROGRAM_TIMEOUT_ERRORS.get(expected.error, f"requests.exceptions.{expected.error}")
        return f"with pytest.raises({exception}):\n    {expression}"
    if request.argv:
        variable, status_attribute, text_attribute = "result", "returncode", "stdout"
    else:
        variable, status_attribute, text_attribute = "response", "status_code", "text"
    if expected.json is not None and expected.json is not ANY:
        comparison = f"json() == {expected.json!r}"
    elif expected.text and expected.text is not ANY:
        comparison = f"{text_attribute} == {expected.text!r}"
    else:
        comparison = f"{status_attribute} == {expected.status!r}"
    return f"{variable} = {expression}\nassert {variable}.{comparison}"
