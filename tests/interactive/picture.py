"""Takes the screenshot of the web UI for the manual. The tests of the web UI share its helpers.

`python -m tests.interactive.picture` starts a Raft cluster, isolates the leader with two clicks, waits for
a new leader, and saves the screenshot.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from cutheal.harness.machine.waits.waiting import wait_for
from tests.interactive.conftest import chromium, running_cluster

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

SCREENSHOT = Path(__file__).parents[2] / "docs" / "images" / "live.png"
UP_ARGUMENTS = ("--cp", "--node-log-level=debug")
VIEWPORT = {"width": 1280, "height": 760}


@contextmanager
def live_page(browser: Browser, url: str, *, animated: bool = False) -> Iterator[Page]:
    """Open the web UI in a browser, and assert at the end that its scripts raised no errors."""
    script_errors: list[str] = []
    motion = "no-preference" if animated else "reduce"  # Animation keeps a whole CPU busy.
    page = browser.new_page(viewport=VIEWPORT, color_scheme="light", reduced_motion=motion)
    page.on("pageerror", lambda error: script_errors.append(str(error)))
    page.goto(f"{url}/")
    page.wait_for_selector("[data-endpoint='s3']")
    yield page
    page.close()
    assert script_errors == []


def isolate_leader(page: Page) -> None:
    """Isolate the leader by clicking, and wait until there is a new leader and a message has been lost."""
    page.click(".endpoint:has-text('leads')")
    page.click("#command-partition")
    page.wait_for_selector("#map .cut")
    page.wait_for_selector(".endpoint[aria-pressed='false']:has-text('leads')")
    wait_for("a lost message", lambda: page.evaluate("messages.some((row) => row.end === null)"), bool, 60)


def main() -> None:
    """Write the screenshot."""
    with (
        running_cluster(UP_ARGUMENTS) as client,
        chromium() as browser,
        live_page(browser, client.url, animated=True) as page,
    ):
        wait_for("a full timeline", lambda: page.evaluate("lastMs > LIVE_RANGE_MS"), bool, 60)
        isolate_leader(page)
        wait_for("room for the labels", lambda: page.evaluate("lastMs > faults[0].begin + 4000"), bool, 60)
        page.wait_for_selector(".line.warning")
        page.screenshot(path=SCREENSHOT)
    print(SCREENSHOT)


if __name__ == "__main__":
    main()
