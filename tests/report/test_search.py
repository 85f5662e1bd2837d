"""The search of the HTML report finds all text that the report holds, and shows where it is."""

from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from msgspec.structs import replace

from cutheal.harness.report.run_record import CodeExcerpt, Span, read_record, write_record
from tests.report.bundles import BEGIN, S, button_places, opened, stale_read, stamp, write_bundle

if TYPE_CHECKING:
    from playwright.sync_api import Page

FRAMES = "".join(f'  File "store.py", line {number}, in step\n' for number in range(40))
TRACEBACK = f"Traceback (most recent call last):\n{FRAMES}    flush_ledger()\n{FRAMES}OSError: no space\n"


@pytest.fixture
def report(page: Page, tmp_path: Path) -> Page:
    """The report of a test with a traceback in a log, and with text in every other part."""
    edges = (("s1", "s3"), ("s3", "s1"))
    write_bundle(
        tmp_path,
        events=stale_read(rounds=2),
        error="def test_cut():\n>   pay_invoice()\nE   assert 1 == 2",
        code=CodeExcerpt(file="test_a.py", first_line=7, failed=8, lines=("open_shop()", "assert 1 == 2")),
        faults=[Span("isolate s1 (blackhole)", BEGIN + 2 * S, BEGIN + 3 * S, cut="blackhole", edges=edges)],
    )
    (tmp_path / "s1.log").write_text(f"{stamp(1, 's1')} event=failed\n{TRACEBACK}")
    write_record(
        tmp_path, replace(read_record(tmp_path), command="pytest --rerun-flag", facts=("a rare fact",))
    )
    opened(page, tmp_path)
    return page


@pytest.mark.parametrize(
    "words",
    [
        pytest.param("flush_ledger", id="traceback in a log"),
        pytest.param("s1 flush_ledger", id="node and traceback"),
        pytest.param("pay_invoice", id="pytest's traceback"),
        pytest.param("open_shop", id="source code"),
        pytest.param("linearization", id="checker's output"),
        pytest.param('"s3 cut off from s1"', id="label in a node's row"),
        pytest.param("--rerun-flag", id="command"),
        pytest.param("rare", id="fact"),
    ],
)
def test_a_word_is_found_and_shown_in_the_list_and_in_the_details(report: Page, words: str) -> None:
    report.fill("#find", words)
    assert report.inner_text("#hits") == "1 found"
    word = words.rsplit(maxsplit=1)[-1].strip('"')
    report.locator("#list .line", has_text=word).wait_for()
    report.press("#find", "Enter")
    assert word in report.inner_text("#detail")


def test_the_details_scroll_to_the_matching_line_of_a_long_traceback(report: Page) -> None:
    report.fill("#find", "flush_ledger")
    report.press("#find", "Enter")
    mark, pane = report.locator("#detail mark").bounding_box(), report.locator("#detail").bounding_box()
    assert mark
    assert pane
    assert pane["y"] <= mark["y"] <= pane["y"] + pane["height"] - mark["height"]


@pytest.mark.parametrize("width", [1280, 900, 390])
def test_no_button_moves_during_a_search_a_measurement_or_a_filter(report: Page, width: int) -> None:
    report.set_viewport_size({"width": width, "height": 800})
    places = button_places(report, "header, nav")
    report.fill("#find", "s")
    report.click("#next")
    report.click("#measure")
    report.click("#names [data-row='s1']")
    later_places = button_places(report, "header, nav")
    del later_places["rows"]  # It appears only with a filter.
    assert later_places == places
