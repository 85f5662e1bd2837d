"""A real browser for the pages: one tab, whose every complaint fails the test."""

import shutil
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from playwright.sync_api import Page

BROWSERS = ("chromium-headless-shell", "chromium", "chromium-browser", "google-chrome")
"""The first is the same browser without a window, and takes a third less processor time."""
FOUND = next(filter(None, map(shutil.which, BROWSERS)), None)
PLAIN = ("--no-sandbox", "--disable-gpu", "--disable-software-rasterizer")
"""Root may have no sandbox, and the pages need no graphics card to be imitated."""


@pytest.fixture(scope="module")
def tab() -> Iterator[tuple["Page", list[str]]]:
    """A browser's one tab, and its complaints; a new one for each test would take as long as the test."""
    if FOUND is None:
        pytest.skip("no chromium on PATH (apt install chromium)")
    from playwright.sync_api import sync_playwright  # noqa: PLC0415 - a fifth of a second for each worker of -n

    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=FOUND, args=PLAIN)
        opened = browser.new_page(color_scheme="light")
        complaints: list[str] = []
        opened.on("console", lambda said: complaints.append(said.text))
        opened.on("pageerror", lambda error: complaints.append(str(error)))
        opened.on(
            "request", lambda asked: None if asked.url.startswith("file:") else complaints.append(asked.url)
        )
        yield opened, complaints
        browser.close()


@pytest.fixture
def page(tab: tuple["Page", list[str]]) -> Iterator["Page"]:
    """A page whose every complaint, and every look at the network, fails the test."""
    opened, complaints = tab
    opened.set_viewport_size({"width": 1280, "height": 800})
    yield opened
    opened.goto("about:blank")  # what it has left to complain about is this test's
    told = complaints.copy()
    complaints.clear()
    assert told == []
