"""A real browser for the HTML report. Any console message fails the test."""

import shutil
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from playwright.sync_api import Page

BROWSERS = ("chromium-headless-shell", "chromium", "chromium-browser", "google-chrome")
"""The first is Chromium without a user interface, which needs a third less CPU time."""
FOUND = next(filter(None, map(shutil.which, BROWSERS)), None)
PLAIN = ("--no-sandbox", "--disable-gpu", "--disable-software-rasterizer")
"""The sandbox is unavailable to root, and the reports need no emulated GPU."""


@pytest.fixture(scope="module")
def tab() -> Iterator[tuple[Page, list[str]]]:
    """Yield one browser tab and its errors. It is shared, because starting one takes as long as a test."""
    if FOUND is None:
        pytest.skip("no chromium on PATH (apt install chromium)")
    from playwright.sync_api import sync_playwright  # noqa: PLC0415 - a fifth of a second for each worker of -n

    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=FOUND, args=PLAIN)
        opened = browser.new_page(color_scheme="light")
        errors: list[str] = []
        opened.on("console", lambda message: errors.append(message.text))
        opened.on("pageerror", lambda error: errors.append(str(error)))
        opened.on(
            "request", lambda request: None if request.url.startswith("file:") else errors.append(request.url)
        )
        yield opened, errors
        browser.close()


@pytest.fixture
def page(tab: tuple[Page, list[str]]) -> Iterator[Page]:
    """Yield a page on which any console message or network request fails the test."""
    opened, errors = tab
    opened.set_viewport_size({"width": 1280, "height": 800})
    yield opened
    opened.goto("about:blank")  # Flush the errors that belong to this test.
    collected = errors.copy()
    errors.clear()
    assert collected == []
