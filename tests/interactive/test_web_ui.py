"""The web UI, in a real browser, shows events as they happen and sends commands on clicks and keys."""

import json
import re
import signal
import subprocess
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

from cutheal.harness.machine.waits.waiting import wait_for
from tests.interactive.conftest import TIMEOUT_REAL_S, UP_COMMAND, ControlClient, running_cluster
from tests.interactive.picture import UP_ARGUMENTS, isolate_leader, live_page

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

pytestmark = pytest.mark.takes_long


@pytest.fixture(scope="module")
def web_ui(client: ControlClient, browser: Browser) -> Iterator[Page]:
    """The web UI of the shared cluster."""
    with live_page(browser, client.url) as page:
        yield page


def cut_edges(client: ControlClient) -> list[set[tuple[str, str]]]:
    return [{(source, target) for source, target in fault["edges"]} for fault in client.state()["faults"]]


def node_states(client: ControlClient) -> list[str]:
    return [node["condition"] for node in client.state()["nodes"]]


S1_ISOLATED = {("s1", "s2"), ("s2", "s1"), ("s1", "s3"), ("s3", "s1")}


def test_clicks_isolate_a_node_and_heal_it(web_ui: Page, client: ControlClient) -> None:
    """The cut appears on the map, among the active faults, and in the isolated node's row."""
    web_ui.click("[data-endpoint='s1']")
    web_ui.click("#command-partition")
    web_ui.wait_for_selector("#map .cut")
    assert cut_edges(client) == [S1_ISOLATED]
    assert web_ui.locator("#map .cut").count() == len(S1_ISOLATED)
    assert web_ui.evaluate("layout.cutOffs.map((row) => [row.node, row.label])") == [
        ["s1", "cut off from s2, s3"]
    ]
    web_ui.click("#command-heal")
    web_ui.wait_for_selector("#map .cut", state="detached")
    assert cut_edges(client) == []
    web_ui.keyboard.press("Escape")


def test_dragging_a_line_through_the_map_partitions_the_cluster(web_ui: Page, client: ControlClient) -> None:
    """s1 is above the line, and the other nodes are below it."""
    box = web_ui.locator("#map").bounding_box()
    assert box
    web_ui.mouse.move(box["x"] + 2, box["y"] + box["height"] / 2)
    web_ui.mouse.down()
    web_ui.mouse.move(box["x"] + box["width"] - 2, box["y"] + box["height"] / 2)
    web_ui.mouse.up()
    web_ui.wait_for_selector("#map .cut")
    assert cut_edges(client) == [S1_ISOLATED]
    web_ui.click("#command-heal")
    web_ui.wait_for_selector("#map .cut", state="detached")


def test_the_keyboard_kills_and_restarts_a_node(web_ui: Page, client: ControlClient) -> None:
    web_ui.focus("[data-endpoint='s2']")
    web_ui.keyboard.press("Enter")
    web_ui.focus("#command-kill")
    web_ui.keyboard.press("Enter")
    web_ui.wait_for_selector("[data-endpoint='s2'].down >> text=killed")
    assert node_states(client) == ["running", "killed", "running"]
    assert "s2 is killed" in web_ui.inner_text("h1")
    web_ui.locator("#command-restart:enabled").focus()
    web_ui.keyboard.press("Enter")
    web_ui.wait_for_selector("[data-endpoint='s2'].up")
    assert node_states(client) == ["running"] * 3
    web_ui.wait_for_selector("#command-restart:enabled:focus")


def test_html_in_commands_and_errors_is_escaped(web_ui: Page, client: ControlClient) -> None:
    client.execute(command="ask", node="s1", path="/<b>bold</b>")
    web_ui.locator(".line.command", has_text="<b>bold</b>").wait_for()
    web_ui.fill("#cut", "<i>no such cut</i>")
    web_ui.focus("[data-endpoint='s3']")
    web_ui.keyboard.press("Enter")
    web_ui.click("#command-partition")
    web_ui.locator("#status", has_text="<i>no such cut</i>").wait_for()
    assert web_ui.locator("#list span b, #status i").count() == 0
    web_ui.fill("#cut", "")


def test_the_page_fits_the_width_of_a_phone(web_ui: Page) -> None:
    web_ui.set_viewport_size({"width": 390, "height": 800})
    assert web_ui.evaluate("document.documentElement.scrollWidth <= innerWidth")


def test_a_new_leader_is_shown_and_the_save_form_reports_errors(browser: Browser) -> None:
    """This is the scenario of the screenshot in the manual."""
    with running_cluster(UP_ARGUMENTS) as client, live_page(browser, client.url, animated=True) as page:
        isolate_leader(page)
        assert page.evaluate("leaders.filter(isOngoing).length") >= 1
        assert page.evaluate("leaders.length") > 1
        page.click("#command-heal")
        page.fill("#file", "found.py")
        page.click("#save-form button")
        page.locator("#status", has_text="'found.py'").wait_for()  # pytest would not collect this file.


def test_the_live_demo_starts_when_a_client_connects() -> None:
    """Afterwards, the cluster stays up for interactive use until Ctrl-C."""
    with subprocess.Popen(
        [*UP_COMMAND[:-1], "demo", "--live", "--json"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as demo:
        try:
            assert demo.stderr
            client = ControlClient(re.findall(r"http\S+(?=/ )", demo.stderr.readline())[0])
            kinds = (kind for kind, _ in client.events())
            assert "message" in kinds
            assert "fault" in kinds, demo.communicate()  # The stream ends only if the demo has exited.
            assert "Ctrl-C" in demo.stderr.readline()
            demo.send_signal(signal.SIGINT)
            assert len(json.loads(demo.communicate()[0])["phases"]) == 3
        finally:
            demo.kill()


def test_the_page_says_that_it_is_loading_until_the_state_arrives(
    client: ControlClient, browser: Browser
) -> None:
    with browser.new_page(reduced_motion="reduce") as page:
        held_requests = []
        page.route("**/cluster", lambda route: held_requests.append(route))  # noqa: PLW0108 - needs a function
        page.goto(f"{client.url}/")
        wait_for("the page's request", lambda: page.title() and held_requests, bool, TIMEOUT_REAL_S)
        assert page.inner_text("h1").startswith("Loading")
        assert not page.is_visible("#command-kill")
        held_requests[0].abort()
        page.locator("h1", has_text="cutheal up").wait_for()
