"""A web application with one view, which notes the exceptions that it meets."""

import asyncio

errors = []


def note(error):
    errors.append(f"{type(error).__module__}.{type(error).__qualname__}")


async def _status_of(view):
    try:
        await view()
    except Exception as error:  # noqa: BLE001 - as a framework does
        note(error)
        return 500
    return 200


def wsgi_application(view):
    """Serve a coroutine function that never waits, because it uses a synchronous client."""

    def application(_environ, start_response):
        try:
            _status_of(view).send(None)
        except StopIteration as stop:
            start_response(f"{stop.value} Status", [])
        return [b""]

    return application


def asgi_application(view):
    async def application(_scope, _receive, send):
        status = await asyncio.create_task(_status_of(view))
        await send({"type": "http.response.start", "status": status, "headers": []})
        await send({"type": "http.response.body", "body": b""})

    return application
