"""The `ask` command: sends a node an HTTP request, or runs a program on its host, bypassing all cuts.

A request is built as a Python expression. The console evaluates that expression and a saved test contains
it, so the two cannot differ. A timeout or a refused connection is returned as a result instead of being
raised, because that is often what you want to see after injecting a fault.
"""

import ast
import json
import re
import subprocess
from collections.abc import Callable
from typing import Any

import msgspec
import requests

from cutheal.files.text_files import check_json_limits
from cutheal.harness.cluster import Cluster
from cutheal.harness.faults.operation import NodeCommand
from cutheal.harness.machine.waits.waiting import WaitTimeout
from cutheal.harness.search.syntax_trees import parse_expression
from cutheal.output.excerpt import excerpt

HTTP_METHODS = ("GET", "POST", "PUT", "DELETE", "PATCH", "HEAD", "OPTIONS")
ALL_NODES = "all"
"""As the target of `ask`, this means every node, unless one of them has this name."""

DEFAULT_TIMEOUT_REAL_S = 10.0
DISPLAYED_CHARACTERS_MAX = 2_000

_NO_RESPONSE_ERRORS = (requests.RequestException, subprocess.TimeoutExpired, WaitTimeout)
_PLACEHOLDER = re.compile(r"\{(host|port|address)\}")

SendRequest = Callable[[], requests.Response | subprocess.CompletedProcess[str]]


class AskNode(NodeCommand, frozen=True, kw_only=True, tag="ask"):
    """Send a node an HTTP request, or run a program on its host, bypassing all cuts."""

    method: str = "GET"
    path: str = ""
    json: Any = None
    body: str = ""
    argv: tuple[str, ...] = ()
    within_real_s: float = DEFAULT_TIMEOUT_REAL_S

    def __post_init__(self) -> None:
        if self.method not in HTTP_METHODS:
            raise ValueError(f"method: expected one of {', '.join(HTTP_METHODS)}, got {self.method!r}")
        if bool(self.path) == bool(self.argv):
            raise ValueError("ask: expected either a path, such as /health, or a program to run (argv)")
        if self.path and not self.path.startswith("/"):
            raise ValueError(f"path: expected a path that begins with /, got {self.path!r}")


class NodeResponse(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The result of an `ask` command. Its field names are part of the control API.

    Args:
        status: The HTTP status or the program's exit code, or None if there was no response.
        json: The decoded body, if it is JSON.
        text: The body if it is not JSON, or the program's combined stdout and stderr.
        error: The name of the exception's class, if there was no response.

    """

    status: int | None = None
    json: Any = None
    text: str = ""
    error: str = ""

    def displayed_body(self) -> str:
        """Return the body or the program's output as text, shortened for display."""
        body = self.text if self.json is None else json.dumps(self.json, ensure_ascii=False)
        return excerpt(body.strip(), DISPLAYED_CHARACTERS_MAX)

    def __str__(self) -> str:
        if self.error:
            return f"no response: {self.error}"
        return f"{self.status} {self.displayed_body()}".strip()


def send_request(cluster: Cluster, request: AskNode) -> NodeResponse:
    """Send a request to a node of the cluster, and return the result."""
    expression = ast.Expression(request_expression(request, netns=cluster.links.uses_namespaces))
    code = compile(ast.fix_missing_locations(expression), "<ask>", "eval")
    namespace = {"cluster": cluster, "requests": requests, "subprocess": subprocess}
    return capture_response(lambda: eval(code, namespace))


def capture_response(send: SendRequest) -> NodeResponse:
    """Call `send`, and convert its result or its timeout or connection error into a `NodeResponse`."""
    try:
        result = send()
    except _NO_RESPONSE_ERRORS as error:
        return NodeResponse(error=type(error).__name__)
    if isinstance(result, subprocess.CompletedProcess):
        return NodeResponse(status=result.returncode, text=result.stdout)
    try:
        check_json_limits(result.text, "the response")
        document = result.json()
        msgspec.json.encode(document)  # JSON may contain a lone surrogate, which cannot be encoded as UTF-8.
    except ValueError:
        return NodeResponse(status=result.status_code, text=result.text)
    return NodeResponse(status=result.status_code, json=document)


def request_expression(request: AskNode, *, netns: bool) -> ast.expr:
    """Return the expression that sends this request from a test that has the `cluster` fixture."""
    timeout = parse_expression(f"{request.within_real_s:g}")
    if not request.argv:
        return _http_expression(request, timeout)
    argv = ast.List([_fill_placeholders(argument, request.node) for argument in request.argv], ast.Load())
    if netns:
        return _call(f"cluster.host({request.node!r}).run", argv, within_real_s=timeout)
    return _call(
        "subprocess.run",
        argv,
        stdout=parse_expression("subprocess.PIPE"),
        stderr=parse_expression("subprocess.STDOUT"),
        text=ast.Constant(value=True),
        errors=ast.Constant("backslashreplace"),
        timeout=timeout,
    )


def _http_expression(request: AskNode, timeout: ast.expr) -> ast.expr:
    keywords = {}
    if request.json is not None:
        keywords["json"] = parse_expression(repr(request.json))
    if request.body:
        keywords["data"] = parse_expression(repr(request.body))
    address = _node_attribute(request.node, "address")
    url = ast.JoinedStr([ast.Constant("http://"), address, ast.Constant(request.path)])
    return _call(f"requests.{request.method.lower()}", url, **keywords, timeout=timeout)


def _fill_placeholders(argument: str, node: str) -> ast.expr:
    """Return an expression for an argument in which `{host}`, `{port}` and `{address}` are the node's."""
    pieces = _PLACEHOLDER.split(argument)
    if len(pieces) == 1:
        return ast.Constant(argument)
    parts: list[ast.expr] = []
    for index, piece in enumerate(pieces):
        is_placeholder = index % 2 == 1  # `split` alternates between literal text and the captured name.
        parts.append(_node_attribute(node, piece) if is_placeholder else ast.Constant(piece))
    return ast.JoinedStr(parts)


def _node_attribute(node: str, attribute: str) -> ast.expr:
    """Return a replacement field of an f-string, such as `{cluster['s1'].port}`."""
    return ast.FormattedValue(parse_expression(f"cluster[{node!r}].{attribute}"), conversion=-1)


def _call(function: str, *arguments: ast.expr, **keywords: ast.expr) -> ast.expr:
    keyword_nodes = [ast.keyword(name, value) for name, value in keywords.items()]
    return ast.Call(parse_expression(function), list(arguments), keyword_nodes)
