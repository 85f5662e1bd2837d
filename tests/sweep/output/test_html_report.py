"""The HTML report of a sweep in a real browser, which allows no network request and no console message."""

from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from cutheal.harness.sweep.output.accepted import add_accepted
from cutheal.harness.sweep.results import SweepResult
from tests.sweep.output.samples import UNTRUSTED, finding, full_sweep, published, sweep

if TYPE_CHECKING:
    from playwright.sync_api import Page

pytestmark = pytest.mark.takes_long


def show(page: Page, result: SweepResult, directory: Path) -> None:
    published(result, html_path=directory / "sweep.html", accepted_path=directory / "accepted.toml")
    page.goto((directory / "sweep.html").as_uri())


def test_each_cause_shows_the_requests_around_its_fault(page: Page, tmp_path: Path) -> None:
    show(page, full_sweep(), tmp_path)
    assert page.locator(".group.new .kind").all_inner_texts() == ["unsafe retry", "duplicate write"]
    example = page.locator(f"#finding-{finding('reserve').key}")
    assert example.locator("tbody td:nth-child(3)").all_inner_texts() == ["WATCH", "EXEC", "HELLO", "EXEC"]
    assert example.locator(".faulted td").first.inner_text() == "+0.0"
    assert example.locator(".repeat td").first.inner_text() == "+12.0"
    assert example.locator(".command").first.inner_text() == finding("reserve").reproduce


def test_a_call_site_links_to_its_finding_inside_a_collapsed_group(page: Page, tmp_path: Path) -> None:
    show(page, full_sweep(), tmp_path)
    details = page.locator(f"#finding-{finding('release').key}")
    assert not details.is_visible()
    page.locator("#sites tr", has_text="release").locator("a").click()
    details.wait_for(state="visible")


def test_a_group_leads_with_its_new_finding_and_accepted_groups_are_apart(page: Page, tmp_path: Path) -> None:
    add_accepted(tmp_path / "accepted.toml", [finding("reserve"), finding("restock")])
    show(page, full_sweep(), tmp_path)
    assert "release" in page.inner_text(".group.new h3")
    assert "restock" in page.inner_text(".group.accepted h3")


def test_untrusted_text_is_never_interpreted(page: Page, tmp_path: Path) -> None:
    show(page, full_sweep(UNTRUSTED), tmp_path)
    assert "</script><b>" in page.inner_text("h3")
    assert "\u202e" not in page.content()
    assert page.locator("body b, body script").count() == 0


def test_the_page_fits_a_phone_and_follows_the_color_scheme(page: Page, tmp_path: Path) -> None:
    page.set_viewport_size({"width": 380, "height": 700})
    backgrounds = set()
    for scheme in ("dark", "light"):
        page.emulate_media(color_scheme=scheme)
        show(page, full_sweep("reserve" * 30), tmp_path)
        assert page.evaluate("document.documentElement.scrollWidth") <= 380
        backgrounds.add(page.evaluate("getComputedStyle(document.body).backgroundColor"))
    assert len(backgrounds) == 2


def test_a_sweep_without_call_sites_is_shown_as_inconclusive(page: Page, tmp_path: Path) -> None:
    show(page, sweep(), tmp_path)
    assert "inconclusive" in page.inner_text("h1")
