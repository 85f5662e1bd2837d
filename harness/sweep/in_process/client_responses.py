"""Builds an injected error response as the object that each HTTP client gives to its caller."""

import asyncio
import sys
from collections.abc import Mapping
from io import BytesIO
from types import ModuleType
from typing import Any

from cutheal.harness.sweep.in_process.calling import Method
from cutheal.harness.sweep.interception.error_responses import ErrorResponse


def for_requests(module: ModuleType, response: ErrorResponse, request: object) -> Any:
    """Return a `requests.Response`."""
    raw = sys.modules["urllib3.response"].HTTPResponse(
        BytesIO(response.body),
        response.headers,
        response.status.value,
        reason=response.status.phrase,
        preload_content=False,
    )
    return module.adapters.HTTPAdapter().build_response(request, raw)


def for_httpx(module: ModuleType, response: ErrorResponse) -> Any:
    """Return an `httpx.Response`."""
    return module.Response(response.status.value, headers=response.headers, content=response.body)


async def for_aiohttp(response: ErrorResponse, request: Method, options: Mapping[str, object]) -> Any:
    """Return an `aiohttp.ClientResponse`. Only aiohttp can build one, so it asks a server in this loop."""

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(response.encode())
        writer.close()

    async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/"
        return await request(url, raise_for_status=options.get("raise_for_status"))
