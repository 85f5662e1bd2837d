"""Programs with typical bugs, for tests of the resulting error messages."""

import threading
import time

from cutheal.harness.http.client import HttpClient


def fails_at_once(node):
    print("opening the shop of", node.name)
    raise ValueError("no configuration file")


def makes_nothing(_node):
    return None


def makes_an_asynchronous_shop(_node):
    """Return an ASGI application, as FastAPI does. The node would look ready, but fail every request."""

    async def shop(_scope, _receive, _send):
        raise AssertionError("this is never called")

    return shop


def gives_up(_node):
    raise SystemExit("please set SHOP_DB")


def is_done(_node):
    print("done already")


def never_listens(_node):
    threading.Event().wait()


def wants_two(_environ, _start_response):
    return []


def makes_silence(_node):
    """Return a WSGI application that responds with an empty object, and contacts no peers."""
    return answer


def answer(_environ, start_response):
    start_response("200 OK", [("Content-Type", "application/json")])
    return [b"{}"]


def knows_no_page(_node):
    def shop(_environ, start_response):
        start_response("404 Not Found", [])
        return [b"no such page"]

    return shop


def clock(api: HttpClient) -> str:
    """Return a digest that differs on every node."""
    return api.url + str(time.monotonic())


NOT_A_FUNCTION = 7
