"""Views that call another service, and the clients that they can use."""

import asyncio
import importlib
import os
import uuid

from web import note

URL = f"http://127.0.0.1:{os.environ['SERVICE_PORT']}/charges"


def with_requests(method, headers, retries=0):
    requests = importlib.import_module("requests")
    with requests.Session() as session:
        session.mount("http://", requests.adapters.HTTPAdapter(max_retries=retries))
        return session.request(method, URL, data=b"5", headers=headers).status_code


def with_retrying_requests(method, headers):
    return with_requests(method, headers, retries=1)


def with_httpx(module, transport, method, headers):
    with module.Client(transport=transport, verify=False) as client:
        return client.request(method, URL, content=b"5", headers=headers).status_code


def with_async_httpx(module, transport, method, headers):
    async def send():
        async with module.AsyncClient(transport=transport, verify=False) as client:
            return (await client.request(method, URL, content=b"5", headers=headers)).status_code

    return asyncio.run(send())


def with_aiohttp(method, headers):
    async def send():
        async with (
            importlib.import_module("aiohttp").ClientSession() as session,
            session.request(method, URL, data=b"5", headers=headers) as response,
        ):
            return response.status

    return asyncio.run(send())


async def post(send):
    assert send("POST", {}) == 201


async def put(send):
    assert send("PUT", {}) == 201


async def swallow(send):
    try:
        send("POST", {})
    except Exception as error:  # noqa: BLE001 - the bug
        note(error)


async def retry(send, headers=None):
    try:
        send("POST", headers or {})
    except Exception as error:  # noqa: BLE001 - each client has its own
        note(error)
        assert send("POST", headers or {}) == 201


async def retry_with_key(send):
    await retry(send, {"Idempotency-Key": uuid.uuid4().hex})


async def ignore_status(send):
    assert send("POST", {}) in (201, 429, 503)


async def retry_at_once(send):
    assert any(send("POST", {}) == 201 for _ in range(2))
