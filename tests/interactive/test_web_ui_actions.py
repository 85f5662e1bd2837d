"""The web UI does what the user meant, exactly once, and shows the cluster as it is."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from cutheal.harness.machine.waits.waiting import wait_for
from tests.fixtures.warm_pytest import DISABLED_PLUGINS
from tests.interactive.conftest import SAVE_TIMEOUT_REAL_S, TIMEOUT_REAL_S, ControlClient, running_cluster
from tests.interactive.picture import live_page
from tests.report.bundles import button_places

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

pytestmark = pytest.mark.takes_long

Point = tuple[float, float]
"""A place on the map, in fractions of its width and its height."""

HISTORY = """({
  rows: [...layout.rows.keys()],
  map: [...endpoints.keys()],
  events: items.filter((item) => item.kind !== "log").map((item) => [item.begin, item.end, summaryOf(item)]),
})"""


@pytest.fixture
def web_ui(client: ControlClient, browser: Browser) -> Iterator[Page]:
    """A new page of the shared cluster, whose faults end with the test."""
    with live_page(browser, client.url) as page:
        yield page
    client.execute(command="heal")
    for node in client.state()["nodes"]:
        if node["condition"] != "running":
            client.execute(command="restart", node=node["name"])


@pytest.fixture
def sent(web_ui: Page) -> list[dict[str, Any]]:
    """The commands that the page sends."""
    commands: list[dict[str, Any]] = []
    web_ui.on("request", lambda request: request.post_data and commands.append(request.post_data_json))
    return commands


def select(page: Page, *names: str) -> None:
    page.keyboard.press("Escape")
    for name in names:
        page.click(f"[data-endpoint='{name}']", modifiers=["Shift"])


def history_with(page: Page, response: dict[str, Any]) -> dict[str, Any]:
    """Return all that a page shows apart from the logs, once it has drawn the command with this response."""
    is_drawn = f"!redraw.needsLayout && commands.some((item) => item.begin === {response['at_ms']})"
    wait_for("the command on the page", lambda: page.evaluate(is_drawn), bool, TIMEOUT_REAL_S)
    return dict(page.evaluate(HISTORY))


def ask_as_last_command(page: Page) -> None:
    """Send a request and wait for its result, by which time the page has sent all earlier commands."""
    select(page, "s3")
    page.fill("#path", "/last")
    page.click("#request-form button")
    page.locator("#status", has_text="404").wait_for()


def drag(page: Page, start: Point, end: Point, button: Any = "left") -> None:
    """Drag across the map, without releasing the button."""
    box = page.locator("#map").bounding_box()
    assert box
    page.mouse.move(box["x"] + start[0] * box["width"], box["y"] + start[1] * box["height"])
    page.mouse.down(button=button)
    page.mouse.move(box["x"] + end[0] * box["width"], box["y"] + end[1] * box["height"], steps=3)


def test_an_open_page_follows_the_members_and_has_the_same_history_after_a_reload(browser: Browser) -> None:
    with running_cluster(["--time-scale", "0.25"]) as client, live_page(browser, client.url) as page:
        client.execute(command="add_node")
        page.wait_for_selector("[data-endpoint='s4'].up")
        select(page, "s1")
        page.click("#command-partition")
        page.wait_for_selector("#map .cut")
        [fault] = client.state()["faults"]
        assert {target for source, target in fault["edges"] if source == "s1"} == {"s2", "s3", "s4"}

        client.execute(command="remove_node", node="s3")
        page.wait_for_selector("[data-endpoint='s3']", state="detached")
        heal = client.execute(command="heal")
        page.locator("h1", has_text="all nodes are running").wait_for()
        history = history_with(page, heal)
        assert history["map"] == ["s1", "s2", "s4"]
        assert history["rows"] == [":faults", "s1", "s2", "s3", "s4"]
        page.reload()
        assert history_with(page, heal) == history


def test_a_reload_keeps_the_history_of_a_node_that_is_still_paused(
    web_ui: Page, client: ControlClient
) -> None:
    for command in ("kill", "restart", "pause"):
        response = client.execute(command=command, node="s1")
    history = history_with(web_ui, response)
    web_ui.reload()
    assert history_with(web_ui, response) == history
    assert [event for event in history["events"] if event[1] is not None and event[1] < event[0]] == []


def test_a_page_shows_the_state_although_its_events_are_no_longer_kept(
    web_ui: Page, client: ControlClient
) -> None:
    client.execute(command="isolate", node="s2")
    client.execute(command="pause", node="s1")
    client.execute(command="ask", node="s3", path="/")
    after = client.state()["event"] - 1
    web_ui.route("**/events", lambda route: route.continue_(url=f"{client.url}/events?after={after}"))
    web_ui.reload()
    web_ui.wait_for_selector("[data-endpoint='s1'].paused")
    assert web_ui.locator("#map .cut").count() == 4


@pytest.mark.parametrize("is_slow", [False, True], ids=["quick", "second click after the restart"])
def test_a_double_click_restarts_a_node_once(
    web_ui: Page, client: ControlClient, sent: list[dict[str, Any]], is_slow: bool
) -> None:
    client.execute(command="kill", node="s1")
    web_ui.wait_for_selector("[data-endpoint='s1'].down")
    select(web_ui, "s1")
    web_ui.hover("#command-restart")
    for click_count in (1, 2):
        web_ui.mouse.down(click_count=click_count)
        web_ui.mouse.up(click_count=click_count)
        if is_slow:
            web_ui.wait_for_selector("[data-endpoint='s1'].up")
            web_ui.wait_for_selector("#command-restart:enabled")
    web_ui.wait_for_selector("#command-restart:enabled")
    ask_as_last_command(web_ui)
    assert [command["command"] for command in sent] == ["restart", "ask"]


@pytest.mark.parametrize("width", [1280, 800, 390])
def test_no_button_moves_whatever_happens(web_ui: Page, client: ControlClient, width: int) -> None:
    web_ui.set_viewport_size({"width": width, "height": 760})
    places = button_places(web_ui, "#live, nav")
    select(web_ui, "s1", "s2")
    assert button_places(web_ui, "#live, nav") == places
    for node in ("s1", "s2", "s3"):  # The heading gets longer than a line.
        client.execute(command="isolate", node=node)
    client.execute(command="kill", node="s1")
    client.execute(command="pause", node="s3")
    web_ui.wait_for_selector("[data-endpoint='s3'].paused")
    web_ui.fill("#path", "/cutheal/state")
    web_ui.click("#request-form button")
    web_ui.locator("#status", has_text="200").wait_for()
    assert button_places(web_ui, "#live, nav") == places


def test_a_request_to_several_nodes_shows_each_result_as_it_arrives(
    web_ui: Page, client: ControlClient
) -> None:
    client.execute(command="kill", node="s1")
    held = []
    web_ui.route(
        "**/commands",
        lambda route: (
            held.append(route) if route.request.post_data_json["node"] == "s3" else route.continue_()
        ),
    )
    select(web_ui, "s1", "s2", "s3")
    web_ui.fill("#path", "/cutheal/state")
    web_ui.click("#request-form button")
    web_ui.locator("#status", has_text="s1: no response").filter(has_text="s2: 200").wait_for()
    assert web_ui.is_visible("#status progress")
    assert web_ui.is_disabled("#request-form button")
    wait_for("the request to s3", lambda: web_ui.title() and held, bool, TIMEOUT_REAL_S)
    held[0].continue_()
    web_ui.wait_for_selector("#request-form button:enabled")
    results = web_ui.locator("#results div")
    assert [text[:7] for text in results.all_inner_texts()] == ["s1: no ", "s2: 200", "s3: 200"]
    assert web_ui.locator("#status").evaluate("(status) => status.scrollHeight <= status.clientHeight")


def test_a_button_affects_only_the_selected_nodes_that_it_applies_to(
    web_ui: Page, client: ControlClient, sent: list[dict[str, Any]]
) -> None:
    client.execute(command="kill", node="s1")
    web_ui.wait_for_selector("[data-endpoint='s1'].down")
    select(web_ui, "s1", "s2")
    web_ui.click("#command-pause")
    web_ui.locator("#status", has_text="s2 is paused").wait_for()
    assert sent == [{"command": "pause", "node": "s2"}]


def test_a_slow_command_shows_progress_and_cannot_be_sent_again(web_ui: Page) -> None:
    held = []
    web_ui.route("**/commands", lambda route: held.append(route))  # noqa: PLW0108 - needs a function
    select(web_ui, "s1")
    web_ui.click("#command-restart")
    web_ui.locator("#status", has_text="restart s1").filter(has_text=re.compile(r"\([1-9]\d* s\)")).wait_for()
    assert web_ui.locator("[aria-label$='faults'] button:enabled").count() == 0
    drag(web_ui, (0.01, 0.5), (0.99, 0.5))
    web_ui.mouse.up()
    [restart] = held
    restart.continue_()
    web_ui.locator("#status", has_text="s1 is running").wait_for()
    assert not web_ui.is_visible("#status progress")


@pytest.mark.parametrize(
    ("start", "end", "button", "key"),
    [
        pytest.param((0.01, 0.5), (0.99, 0.5), "left", "Escape", id="Esc"),
        pytest.param((0.01, 0.4), (0.15, 0.4), "left", None, id="beside the links"),
        pytest.param((0.42, 0.5), (0.58, 0.5), "left", None, id="between the links"),
        pytest.param((0.01, 0.5), (0.5, 0.5), "left", None, id="across one of two links"),
        pytest.param((0.01, 0.5), (0.99, 0.5), "right", None, id="right button"),
    ],
)
def test_a_drag_that_is_canceled_or_misses_a_link_cuts_nothing(
    web_ui: Page, sent: list[dict[str, Any]], start: Point, end: Point, button: Any, key: str | None
) -> None:
    drag(web_ui, start, end, button)
    if key:
        web_ui.keyboard.press(key)
        assert web_ui.locator(".partition-line").count() == 0
    web_ui.mouse.up(button=button)
    ask_as_last_command(web_ui)
    assert [command["command"] for command in sent] == ["ask"]


@pytest.mark.slow
def test_saving_shows_its_steps_and_cannot_be_started_twice(
    browser: Browser, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The saved test cannot be collected until the gate exists, so the save lasts as long as needed."""
    (tmp_path / "conftest.py").write_text(
        "from pathlib import Path\n"
        "from cutheal.harness.machine.waits.waiting import wait_for\n"
        "wait_for('the gate', Path('gate').exists, bool, 120)\n"
    )
    monkeypatch.setenv("PYTEST_ADDOPTS", DISABLED_PLUGINS)
    with (
        running_cluster(["--time-scale", "0.25"], tmp_path) as client,
        live_page(browser, client.url) as page,
    ):
        client.execute(command="kill", node="s1")
        page.click("#save-form button")
        for _ in range(2):
            page.locator("#status", has_text="step 1 of 3").wait_for()
            assert page.is_visible("#status progress")
            assert page.is_disabled("#save-form button")
            assert client.post({"command": "save", "file": "test_second.py"}).status_code == 400
            page.reload()
        page.wait_for_selector("#status progress")
        (tmp_path / "gate").touch()
        page.locator("#status", has_text="passed 2 of 2").wait_for(timeout=SAVE_TIMEOUT_REAL_S * 1000)
        assert page.is_enabled("#save-form button")
        assert [path.name for path in tmp_path.glob("test_*.py")] == ["test_found.py"]
