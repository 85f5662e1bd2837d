"""In a real browser, pages of other origins can neither use the control API nor learn its URL."""

import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import TYPE_CHECKING, Any

import pytest

from tests.interactive.conftest import ControlClient

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

pytestmark = pytest.mark.takes_long


@pytest.fixture
def other_site() -> Iterator[tuple[str, list[str | None]]]:
    """The URL of a local page with another origin, and the `Referer` of each request for it."""
    referers: list[str | None] = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            referers.append(self.headers.get("Referer"))
            self.send_response(200)
            self.send_header("Content-Type", "text/html")
            self.end_headers()
            self.wfile.write(b"<title>other site</title>")

        def log_message(self, *_: object) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=[0.01])
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}/", referers
        server.shutdown()
        thread.join()


@pytest.fixture(scope="module")
def browser_page(browser: Browser) -> Page:
    return browser.new_page()


FETCH_SCRIPT = """async ([url, options]) => {
    try { const response = await fetch(url, options); return [response.type, response.status] }
    catch (error) { return [error.name, 0] }
}"""
EVENT_SOURCE_SCRIPT = """url => new Promise(resolve => {
    const events = new EventSource(url)
    events.onopen = events.onerror = event => resolve(event.type)
})"""
HEAL = '{"command": "heal"}'


@pytest.mark.parametrize(
    "options",
    [
        {"method": "POST", "body": HEAL},
        {"method": "POST", "body": HEAL, "mode": "no-cors"},
        {"method": "POST", "body": HEAL, "mode": "no-cors", "headers": {"Content-Type": "application/json"}},
        {"method": "POST", "body": HEAL, "headers": {"Content-Type": "application/json"}},
    ],
)
def test_another_origin_cannot_send_commands_even_with_the_secret(
    client: ControlClient,
    browser_page: Page,
    other_site: tuple[str, list[str | None]],
    options: dict[str, Any],
) -> None:
    client.execute(command="isolate", node="s1")
    browser_page.goto(other_site[0])
    kind, status = browser_page.evaluate(FETCH_SCRIPT, [f"{client.url}/commands", options])
    assert (kind, status) in [("TypeError", 0), ("opaque", 0)], (
        "the page must not be able to read the response"
    )
    assert len(client.state()["faults"]) == 1
    client.execute(command="heal")


def test_another_origin_cannot_read_state_or_events(
    client: ControlClient, browser_page: Page, other_site: tuple[str, list[str | None]]
) -> None:
    browser_page.goto(other_site[0])
    assert browser_page.evaluate(FETCH_SCRIPT, [f"{client.url}/cluster", {}]) == ["TypeError", 0]
    assert browser_page.evaluate(EVENT_SOURCE_SCRIPT, f"{client.url}/events") == "error"


def test_dns_rebinding_is_rejected(client: ControlClient, browser_page: Page) -> None:
    """After DNS rebinding, the browser treats the other site and the control API as the same origin."""
    rebound_url = client.url.replace("127.0.0.1", "other.example")
    response = browser_page.goto(f"{rebound_url}/cluster")
    assert response
    assert response.status == 403
    options = {"method": "POST", "body": HEAL, "headers": {"Content-Type": "application/json"}}
    assert browser_page.evaluate(FETCH_SCRIPT, [f"{rebound_url}/commands", options]) == ["basic", 403]
    assert browser_page.evaluate(FETCH_SCRIPT, [f"{rebound_url}/events", {}]) == ["basic", 403]


def test_the_secret_does_not_leak_in_the_referer_header(
    client: ControlClient, browser_page: Page, other_site: tuple[str, list[str | None]]
) -> None:
    url, referers = other_site
    browser_page.goto(f"{client.url}/cluster")
    with browser_page.expect_navigation():
        browser_page.evaluate("url => { location.href = url }", url)
    assert referers[0] is None
