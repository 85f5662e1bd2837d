"""The page of a running cluster, in a real browser: what happens is drawn at once, and orders are clicks."""

import json
import re
import signal
import subprocess
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

from tests.by_hand.conftest import UP, Client, running
from tests.by_hand.picture import WORDS, cut_off_the_leader, live_page

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

pytestmark = pytest.mark.takes_long


@pytest.fixture(scope="module")
def live(client: Client, browser: "Browser") -> Iterator["Page"]:
    """The page as it opens."""
    with live_page(browser, client.url) as page:
        yield page


def cuts(client: Client) -> list[set[tuple[str, str]]]:
    return [{(source, target) for source, target in one["edges"]} for one in client.cluster()["faults"]]


def conditions(client: Client) -> list[str]:
    return [node["condition"] for node in client.cluster()["nodes"]]


S1_ALONE = {("s1", "s2"), ("s2", "s1"), ("s1", "s3"), ("s3", "s1")}


def test_a_cut_by_clicks_is_drawn_and_healed(live: "Page", client: Client) -> None:
    """On the map, as a fault, and in the row of whom it cuts off."""
    live.click("[data-party='s1']")
    live.click("#order-apart")
    live.wait_for_selector("#map .cut")
    assert cuts(client) == [S1_ALONE]
    assert live.locator("#map .cut").count() == len(S1_ALONE)
    assert live.evaluate("cutOffs.map((one) => [one.node, one.what])") == [["s1", "cut off from s2, s3"]]
    live.click("#order-heal")
    live.wait_for_selector("#map .cut", state="detached")
    assert cuts(client) == []
    live.keyboard.press("Escape")


def test_a_line_through_the_cluster_cuts_it_there(live: "Page", client: Client) -> None:
    """s1 stands above it, the others below."""
    box = live.locator("#map").bounding_box()
    assert box
    live.mouse.move(box["x"] + 2, box["y"] + box["height"] / 2)
    live.mouse.down()
    live.mouse.move(box["x"] + box["width"] - 2, box["y"] + box["height"] / 2)
    live.mouse.up()
    live.wait_for_selector("#map .cut")
    assert cuts(client) == [S1_ALONE]
    live.click("#order-heal")
    live.wait_for_selector("#map .cut", state="detached")


def test_a_node_is_killed_and_started_again_by_keys(live: "Page", client: Client) -> None:
    live.focus("[data-party='s2']")
    live.keyboard.press("Enter")
    live.focus("#order-kill")
    live.keyboard.press("Enter")
    live.wait_for_selector("[data-party='s2'].down >> text=killed")
    assert conditions(client) == ["running", "killed", "running"]
    assert "s2 is killed" in live.inner_text("h1")
    live.focus("#order-restart")
    live.keyboard.press("Enter")
    live.wait_for_selector("[data-party='s2'].up")
    assert conditions(client) == ["running"] * 3


def test_what_nodes_answer_stays_text(live: "Page", client: Client) -> None:
    """So does a mistake; both are told where one looks for them."""
    client.order(order="ask", node="s1", path="/<b>bold</b>")
    live.locator(".line.order", has_text="<b>bold</b>").wait_for()
    live.fill("#cut", "<i>no such cut</i>")
    live.focus("[data-party='s3']")
    live.keyboard.press("Enter")
    live.click("#order-apart")
    live.locator("#told", has_text="<i>no such cut</i>").wait_for()
    assert live.locator("#list span b, #told i").count() == 0
    live.fill("#cut", "")


def test_a_phone_has_room_for_it(live: "Page") -> None:
    live.set_viewport_size({"width": 390, "height": 800})
    assert live.evaluate("document.documentElement.scrollWidth <= innerWidth")


def test_a_leader_that_is_cut_off_is_one_of_two(browser: "Browser") -> None:
    """As on the picture that the README shows; what was done would be kept as a test by a click."""
    with running(WORDS) as client, live_page(browser, client.url, moves=True) as page:
        cut_off_the_leader(page)
        assert page.evaluate("leaders.filter(isNow).length") >= 1
        assert page.evaluate("leaders.length") > 1
        page.click("#order-heal")
        page.fill("#file", "found.py")
        page.click("#keep button")
        page.locator("#told", has_text="'found.py'").wait_for()  # no name that pytest finds


def test_the_demo_begins_when_somebody_looks() -> None:
    """It stays afterwards, to be cut by hand, until Ctrl-C."""
    with subprocess.Popen(
        [*UP[:-1], "demo", "--live", "--json"], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as demo:
        try:
            assert demo.stderr
            client = Client(re.findall(r"http\S+(?=/ )", demo.stderr.readline())[0])
            kinds = (kind for kind, _ in client.events())
            assert "message" in kinds
            assert "fault" in kinds, demo.communicate()  # it has ended
            assert "Ctrl-C" in demo.stderr.readline()
            demo.send_signal(signal.SIGINT)
            assert len(json.loads(demo.communicate()[0])["phases"]) == 3
        finally:
            demo.kill()
