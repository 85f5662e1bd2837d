"""The HTML report in a real browser: rendering, navigation, and the escaping of untrusted text."""

import json
import re
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from msgspec.structs import replace

from cutheal.harness import cli
from cutheal.harness.load.results_file import COMPARED_LATENCIES, FORMAT
from cutheal.harness.report.run_record import CodeExcerpt, Span, read_record, write_record
from tests.report.bundles import BEGIN, UNTRUSTED, Call, S, drawn, listed, opened, stale_read, write_bundle

if TYPE_CHECKING:
    from playwright.sync_api import Page

pytestmark = pytest.mark.takes_long

ROW_VISIBILITY = (
    "[...layout.rows.values()].map((row) => [row.name, row.top + row.height <= lanes.clientHeight])"
)


def test_each_message_is_an_arrow_and_responses_can_be_hidden(page: Page, tmp_path: Path) -> None:
    names = [f"s{number}" for number in range(1, 6)]
    pairs = [(source, target) for source in names for target in names if source != target]
    calls: list[Call] = [(index / 10, index / 10 + 0.05, *pair) for index, pair in enumerate(pairs)]
    calls += [(index / 10, None, *pair) for index, pair in enumerate(pairs[:5])]
    opened(page, write_bundle(tmp_path, nodes=names, calls=calls))
    page.keyboard.press("0")
    drawn(page, "arrows", 2 * len(pairs) + 5)
    page.keyboard.press("a")
    drawn(page, "arrows", len(pairs) + 5)


def test_without_faults_the_report_opens_at_the_last_log_lines(page: Page, tmp_path: Path) -> None:
    opened(page, write_bundle(tmp_path, nodes=("web", "db"), faults=()))
    listed(page, 3)


def test_the_summary_does_not_count_the_faults_of_earlier_tests(page: Page, tmp_path: Path) -> None:
    """An earlier test has paused s2, and has isolated s3 for a while."""
    earlier = Span("isolate s3 (blackhole)", BEGIN, BEGIN + S)
    own = Span("isolate s1 (blackhole)", BEGIN + 3 * S, BEGIN + 4 * S)
    write_bundle(tmp_path, faults=(earlier, own))
    write_record(tmp_path, replace(read_record(tmp_path), began_ns=BEGIN + 2 * S))
    opened(page, tmp_path)
    assert "3 nodes, 1 fault" in page.inner_text("#summary")


def test_untrusted_text_is_never_interpreted(page: Page, tmp_path: Path) -> None:
    events = [event | {"key": UNTRUSTED} for event in stale_read(rounds=2)]
    write_bundle(tmp_path, events=events, error=f"def test_cut():\nE   {UNTRUSTED}\n")
    (tmp_path / "s1.log").write_text(f"{UNTRUSTED}\n")
    opened(page, tmp_path)
    shown = UNTRUSTED.replace("\u202e", r"\u202e")
    assert page.title().startswith("test_a.py::test_cut[")
    assert shown in page.inner_text(".test")
    assert shown in page.inner_text("h1")
    assert shown in page.text_content(".error pre")
    page.keyboard.press("0")
    page.locator("#list .line", has_text=shown).first.wait_for()
    assert "lost 1" in page.inner_text("#findings")
    assert page.locator("h1 b, #list span b, #detail b, #findings b").count() == 0


def test_keys_navigate_zoom_and_search_and_the_url_restores_the_view(page: Page, tmp_path: Path) -> None:
    opened(page, write_bundle(tmp_path, events=stale_read(clients=3, rounds=20)))
    page.keyboard.press("0")
    drawn(page, "operations", 63)
    page.keyboard.press("n")
    page.wait_for_selector("#findings button[aria-pressed='true'] >> text=k1")
    page.click("#detail summary")
    assert "no linearization" in page.inner_text("#detail")
    page.keyboard.press("/")
    page.keyboard.type("s3 loaded")
    listed(page, 1)
    page.keyboard.press("Escape")
    page.keyboard.press("0")
    listed(page, 69)
    for _ in range(12):
        page.keyboard.press("+")
    page.wait_for_selector("#timeline:not([data-operations='63'])")
    page.keyboard.press("0")
    page.keyboard.press("+")
    page.keyboard.press("/")
    page.keyboard.type("k1 write")
    assert page.inner_text("#hits") == "21 found"  # The writes, and the finding about that key.
    listed(page, 21)
    page.wait_for_url("**find=k1*write*")
    address, drawn_then = page.url, page.get_attribute("#timeline", "data-operations")
    page.keyboard.press("Enter")
    first = page.inner_text("#hits")
    page.keyboard.press("Enter")
    assert page.inner_text("#hits") != first
    page.keyboard.press("Shift+Enter")
    assert page.inner_text("#hits") == first
    assert "k1" in page.inner_text("#detail")
    page.goto("about:blank")
    page.goto(address)
    listed(page, 21)
    assert page.input_value("#find") == "k1 write"
    assert page.get_attribute("#timeline", "data-operations") == drawn_then


def test_a_narrow_screen_needs_no_horizontal_scrolling(page: Page, tmp_path: Path) -> None:
    page.set_viewport_size({"width": 390, "height": 800})
    events, error = stale_read(clients=10, rounds=999), f"E   {'long ' * 200}"
    opened(page, write_bundle(tmp_path, events=events, error=error, code=CODE))
    page.keyboard.press("0")
    drawn(page, "operations", 10_000)
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
    page.locator("#timeline").click(position={"x": 100, "y": 250})
    assert "client" in page.inner_text("#detail")
    page.set_viewport_size({"width": 640, "height": 400})
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")


# ---- load results ----

LOAD = {
    "test": "test_a.py::test_load",
    "conditions": {},
    "workers": ["main"],
    "latency_ms": dict.fromkeys(COMPARED_LATENCIES, 5),
    **dict.fromkeys(("throughput_per_real_s", "failed", "unsent", "stall_worst_ms"), 0),
    "faults": [["isolate s3 (blackhole)", 0.1, 0.2]],
    "over_time": [[at / 10, 10, 0, 1.5, 20.0, 30.0] for at in range(4)],
}


def test_load_results_are_rendered_with_charts_and_faults(page: Page, tmp_path: Path) -> None:
    figures = tmp_path / "loads.json"
    figures.write_text(json.dumps({"format": FORMAT, "conditions": {}, "loads": [LOAD]}))
    assert cli.main(["report", str(figures)]) == 0
    page.goto((tmp_path / "report.html").as_uri())
    drawn(page, "faults", 1)
    assert page.evaluate("charts.map((chart) => [chart.name, chart.latencies.length])") == [["load", 12]]


# ---- the initial view ----

CODE = CodeExcerpt(file="test_a.py", first_line=7, failed=8, lines=("with cut:", "    assert s1 == s2", ""))


def test_the_report_opens_at_the_failure_with_its_fault_and_source_line(page: Page, tmp_path: Path) -> None:
    faults = [
        Span(f"cut s1 -> s2 (slow({ms}))", BEGIN + ms * S // 100, BEGIN + (ms + 1) * S // 100)
        for ms in range(800)
    ]
    last = Span("isolate s1 (blackhole)", BEGIN + 8 * S, None)
    opened(page, write_bundle(tmp_path, error="E   assert 1 == 2", code=CODE, faults=[*faults, last]))
    assert page.inner_text("h1") == "assert 1 == 2; s2 was paused, and s1 was isolated"
    assert "assert s1 == s2" in page.inner_text("#code .failed")
    assert page.locator("#list .failure").is_visible()
    assert 1 < int(page.get_attribute("#timeline", "data-faults") or 0) <= 60


def test_operations_and_the_linearization_are_text_and_keyboard_navigable(page: Page, tmp_path: Path) -> None:
    opened(page, write_bundle(tmp_path, events=stale_read(rounds=3)))
    page.click("#detail summary")
    steps = page.locator("#detail ol:not(.moments) li").all_inner_texts()
    assert [re.findall(r"state (\d)", step) for step in steps] == [["1"], ["2"], []]
    assert page.locator("#detail li").last.get_attribute("class") == "stuck"
    page.locator("#detail ol:not(.moments) li").first.click()
    assert "write" in page.inner_text(".line[aria-selected='true']")
    page.keyboard.press("0")
    listed(page, 4 + 3 + 3)  # operations, lines of the logs, and pause, cut and failure
    page.keyboard.press("Escape")
    page.keyboard.press("ArrowUp")
    texts = []
    for _ in range(4):
        page.keyboard.press("ArrowDown")
        texts.append(page.inner_text("#detail"))
        assert page.inner_text(".line[aria-selected='true']").split()[:2] == texts[-1].split()[:2]
    assert len(set(texts)) == 4


def test_the_list_shows_only_the_events_in_view(page: Page, tmp_path: Path) -> None:
    """An operation that never completed is drawn in every later view."""
    call = {"type": "invoke", "f": "write", "key": "a", "value": 1}
    events = [call | {"process": s, "time_ns": BEGIN + s * S} for s in (1, 6)]
    opened(page, write_bundle(tmp_path, events=events))
    page.evaluate("location.hash = 'from=1900&to=2500'; settle()")  # as the page writes its own address
    drawn(page, "operations", 1)
    listed(page, 1)
    assert "isolate s1" in page.inner_text(".line")
    page.locator("#overview").click(position={"x": 95, "y": 10})
    listed(page, 3)


def test_printing_shows_all_lanes_and_simultaneous_faults_get_their_own_rows(
    page: Page, tmp_path: Path
) -> None:
    lost = [Span(f"s{node} lost its power: 1 write lost", BEGIN + S, BEGIN + S) for node in (1, 2, 3)]
    cuts = [Span("isolate s1 (hold)", BEGIN + at * S, BEGIN + (at + 1) * S) for at in (3, 4)]
    opened(page, write_bundle(tmp_path, events=stale_read(clients=90, rounds=2), faults=[*lost, *cuts]))
    assert page.evaluate("faults.map((fault) => fault.line)") == [0, 1, 2, 0, 0]
    page.keyboard.press("t")
    page.evaluate("dispatchEvent(new Event('beforeprint'))")
    assert page.get_attribute("html", "data-theme") == "light"
    assert page.evaluate("timeline.height / devicePixelRatio") > 90 * 17
    page.evaluate("dispatchEvent(new Event('afterprint'))")
    assert page.get_attribute("html", "data-theme") == "dark"


TEXT_ON = [
    *product(["ink", "soft", "found", "lost", "warn", "fault", "ok"], ["paper"]),
    *product(["ink", "soft"], ["panel"]),
    *product(["ink"], ["read", "up", "paused", "down"]),
    *product(["paper"], ["ok", "fault", "found"]),
]
"""Pairs of text color and background color."""


def luminance(color: str) -> float:
    """Return the relative luminance of a color, from 0 to 1, as WCAG 2 defines it."""
    parts = [int(color[index : index + 2], 16) / 255 for index in (1, 3, 5)]
    linear = [part / 12.92 if part <= 0.04045 else ((part + 0.055) / 1.055) ** 2.4 for part in parts]
    return 0.2126 * linear[0] + 0.7152 * linear[1] + 0.0722 * linear[2]


def test_text_contrast_meets_wcag_aa_in_both_themes(page: Page, tmp_path: Path) -> None:
    opened(page, write_bundle(tmp_path))
    warn = "getComputedStyle(document.documentElement).getPropertyValue('--warn').trim()"
    for _ in range(2):
        light = {
            name: luminance(entry) for name, entry in page.evaluate(f"({{...colors, warn: {warn}}})").items()
        }
        for pair in TEXT_ON:
            dark, bright = sorted(light[name] + 0.05 for name in pair)
            assert bright / dark >= 4.5, pair
        page.keyboard.press("t")


# ---- row filters and measurements ----


def test_rows_can_be_isolated_and_hidden_by_click_and_key(page: Page, tmp_path: Path) -> None:
    calls: list[Call] = [(0.5, 0.75, "s1", "s2"), (0.5, 0.75, "s2", "s3"), (2.5, None, "s1", "s3")]
    opened(page, write_bundle(tmp_path, calls=calls, events=stale_read(rounds=2)))
    page.keyboard.press("0")
    drawn(page, "arrows", 5)
    page.click("#names [data-row='s1']")
    drawn(page, "arrows", 3)
    assert {line.split()[2] for line in page.locator(".line.debug").all_inner_texts()} == {"s1"}
    page.keyboard.press("Enter")
    drawn(page, "arrows", 5)
    page.keyboard.press("h")
    drawn(page, "arrows", 2)
    assert page.locator("#names [data-row='s1']").count() == 0
    page.keyboard.press("r")
    drawn(page, "arrows", 5)


def test_the_url_restores_row_filters_selection_and_measurement(page: Page, tmp_path: Path) -> None:
    opened(page, write_bundle(tmp_path, events=stale_read(clients=2, rounds=2)))
    page.keyboard.press("Escape")
    page.click("#names [data-row='client 0']")
    page.keyboard.press("0")
    page.keyboard.press("ArrowDown")
    page.keyboard.press("m")
    page.keyboard.press("ArrowDown")
    page.wait_for_url(f"**thing={page.evaluate('view.selected.id')}*")
    seen = "[#detail, #measured, #rows, .now]".strip("[]").split(", ")
    address, texts = page.url, [page.inner_text(entry) for entry in seen]
    assert re.fullmatch(r"0\.\d{3} s between", texts[1])
    page.goto("about:blank")
    page.goto(address)
    page.wait_for_selector(".now")
    assert [page.inner_text(entry) for entry in seen] == texts


def test_the_faults_nodes_and_lost_write_are_visible_despite_many_clients(page: Page, tmp_path: Path) -> None:
    """All final reads share one row."""
    request = [*stale_read(clients=60, rounds=2), *last_reads(30)]
    opened(page, write_bundle(tmp_path, events=request))
    rows = page.evaluate(ROW_VISIBILITY)
    assert rows[:6] == [[name, True] for name in ("faults", "client 0", "s1", "s2", "s3", "client 1")]
    assert [name for name, _ in rows].count("final reads") == 1
    assert page.evaluate("lanes.scrollTop") == 0
    assert page.evaluate("view.findingLabels.get(report.findings[0].gone)") == "write 1: lost"


def test_nodes_and_clients_stay_in_view_despite_many_leader_terms(page: Page, tmp_path: Path) -> None:
    """Lines without a timestamp that are written together make terms of no length."""
    write_bundle(tmp_path, events=stale_read(clients=3, rounds=2))
    for node in ("s1", "s2", "s3"):
        (tmp_path / f"{node}.log").write_text("".join(f"{node} leads term {term}\n" for term in range(40)))
    opened(page, tmp_path)
    assert page.evaluate("leaders.length") == 120
    is_visible = dict(page.evaluate(ROW_VISIBILITY))
    assert is_visible.keys() == {"faults", "leaders", "s1", "s2", "s3", "client 0", "client 1", "client 2"}
    assert all(is_visible.values())


def last_reads(count: int) -> list[dict[str, object]]:
    return [
        {"process": f"last-{number}", "type": kind, "f": "read", "key": "k99", "value": None}
        | {"time_ns": BEGIN + S + number * S // 100}
        for number in range(count)
        for kind in ("invoke", "ok")
    ]


def test_each_group_that_elects_a_leader_has_its_own_row(page: Page, tmp_path: Path) -> None:
    directory = write_bundle(tmp_path, groups={"s1": "etcd", "s2": "pg", "s3": "pg"})
    for node in ("s1", "s2"):
        (directory / f"{node}.log").write_text("1970-01-01T00:00:05.500Z leads term 1\n")
    opened(page, directory)
    rows = page.evaluate("[...layout.rows.values()].map((row) => [row.name, row.spans?.length])")
    assert [row for row in rows if "leaders" in row[0]] == [["etcd leaders", 1], ["pg leaders", 1]]


@pytest.mark.parametrize(("peers", "label"), [("s2 test", "s2"), ("test", "the servers in the test")])
def test_an_isolated_node_is_not_said_to_be_cut_off_from_the_clients_of_the_test(
    page: Page, tmp_path: Path, peers: str, label: str
) -> None:
    edges = tuple(edge for peer in peers.split() for edge in (("s1", peer), (peer, "s1")))
    opened(page, write_bundle(tmp_path, faults=[Span("isolate s1", BEGIN, cut="blackhole", edges=edges)]))
    assert page.evaluate("layout.cutOffs.find((span) => span.node === 's1').label") == f"cut off from {label}"


def test_every_partitioned_endpoint_has_a_row_with_its_lost_peers(page: Page, tmp_path: Path) -> None:
    """Messages that were lost before the partition was verified lie under the pale start of its bar."""
    edges = tuple((entry, other) for entry in ("s3", "shop") for other in ("s1", "s2"))
    cut = Span(
        "partition {s1, s2} | {s3, shop} (blackhole)",
        *(BEGIN + 2 * S, BEGIN + 3 * S, BEGIN + 2 * S - S // 50),
        cut="blackhole",
        edges=(*edges, *((other, entry) for entry, other in edges)),
    )
    opened(page, write_bundle(tmp_path, calls=[(1.99, None, "s1", "s3")], faults=[cut]))
    assert "3 nodes, 2 faults, 1 message" in page.inner_text("#summary")
    assert page.locator("#names [data-row='shop']").count() == 1
    assert page.evaluate("Object.fromEntries(layout.cutOffs.map((span) => [span.node, span.label]))") == {
        **dict.fromkeys(("s1", "s2"), "cut off from s3, shop"),
        **dict.fromkeys(("s3", "shop"), "cut off from s1, s2"),
    }
    assert page.evaluate("faults[0].requested <= messages[0].begin && messages[0].begin < faults[0].begin")


def test_a_renumbered_client_is_labeled_with_its_lane_and_its_new_process(page: Page, tmp_path: Path) -> None:
    request = {"f": "write", "key": "a", "value": 1}
    events = [
        request | {"process": process, "type": kind, "time_ns": BEGIN + at * S}
        for at, (process, kind) in enumerate([(0, "invoke"), (0, "info"), (1, "invoke"), (1, "ok")])
    ]
    opened(page, write_bundle(tmp_path, events=events))
    page.keyboard.press("0")
    page.click("[data-kind='operation']")
    page.locator(".operation", has_text="client 0 (now 1)").wait_for()
    assert page.locator("#names [data-row^='client']").count() == 1


def test_the_help_dialog_lists_the_shortcuts(page: Page, tmp_path: Path) -> None:
    opened(page, write_bundle(tmp_path))
    page.keyboard.press("?")
    assert "measure the time" in page.inner_text("#keys[open]")
    page.keyboard.press("Escape")
    page.wait_for_selector("#keys", state="hidden")
