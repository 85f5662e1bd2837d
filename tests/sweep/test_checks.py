"""How a response is compared with its controls', and how exemptions are read."""

import gzip

import pytest

from cutheal.harness.sweep.checks.outcomes import Outcome, compare_responses, describe_difference
from cutheal.harness.sweep.effects.exemptions import Exemptions
from cutheal.harness.sweep.in_process.responses import ResponseParts
from cutheal.harness.sweep.workers.messages import Response


def page(text: str) -> Response:
    return Response(200, text=text.encode())


@pytest.mark.parametrize(
    ("usual", "response", "outcome"),
    [
        ([Response(201)], Response(201), Outcome.SUCCESS),
        ([Response(403)], Response(403), Outcome.SUCCESS),
        ([Response(201)], Response(500), Outcome.FAILURE),
        ([Response(302, "/orders")], Response(302, "/cart"), Outcome.FAILURE),
        ([Response(302, "/red"), Response(302, "/blue")], Response(302, "/green"), Outcome.SUCCESS),
    ],
)
def test_another_status_or_redirect_reports_failure(usual, response, outcome) -> None:
    assert compare_responses(response, usual) is outcome


@pytest.mark.parametrize(
    ("first", "last", "text", "is_success"),
    [
        ("No error.", "No error.", "No error.", True),
        ("<li>milk</li><li>tea</li>", "<li>milk</li><li>tea</li>", "<li>milk</li>", True),
        ('{"id": 1}', '{"id": 1}', '{"id": null}', True),
        ('{"id": 5, "code": 0}', '{"id": 7, "code": 0}', '{"id": 6, "code": 0}', True),
        ('<input value="a-b">', '<input value="c_d">', '<input value="e+f">', True),
        ('{"id": 5, "code": 0}', '{"id": 7, "code": 0}', '{"id": 6, "code": 500}', False),
        ("Saved 5", "Saved 7", "Misslungen", False),
        ("Saved 5", "Saved 7", "Saved 6 but not all", False),
        ("Changes were saved.", "Changes were saved.", "Changes were not saved.", False),
        ("保存しました", "保存しました", "失敗しました", False),
        ('{"ok": ["a"], "no": []}', '{"ok": ["a"], "no": []}', '{"ok": [], "no": ["a"]}', False),
    ],
)
def test_a_response_reports_success_only_if_it_says_nothing_new(first, last, text, is_success) -> None:
    outcome = compare_responses(page(text), [page(first), page(last)])
    assert outcome is (Outcome.SUCCESS if is_success else Outcome.UNCLEAR)


def test_a_difference_shows_plain_words_and_no_tokens() -> None:
    shown = describe_difference(page("Später erneut 503 sk_live_4eC39"), [page("Gespeichert")])
    assert shown == '"Später erneut 503 ..."'


def compressed(body: bytes, second: int, header: str = "") -> Response:
    parts = ResponseParts()
    parts.start(200, [("Content-Encoding", "gzip"), ("ETag", str(second)), ("X-Problem", header)])
    parts.add_body(gzip.compress(body, mtime=second))
    return parts.summarize()


def test_a_body_is_compared_after_decompression_and_together_with_its_headers() -> None:
    usual = [compressed(b"saved", 1)]
    assert compare_responses(compressed(b"saved", 2), usual) is Outcome.SUCCESS
    assert describe_difference(compressed(b"not saved", 2), usual) == '"not"'
    assert compare_responses(compressed(b"saved", 2, "database"), usual) is Outcome.UNCLEAR


@pytest.mark.parametrize(
    "text",
    [
        "table visits, key Cache:*, route POST /track",
        "\r\nTABLE  Visits\r\nKey Cache:*\r\n\r\nroute post   /track,\r\n",
        "route POST /track\nkey Cache:*\ntable visits",
    ],
)
def test_exemptions_mean_the_same_however_they_are_typed(text: str) -> None:
    assert Exemptions.parse(text) == Exemptions(("visits",), ("Cache:*",), ("POST /track",))


@pytest.mark.parametrize("entry", ["visits", "table", "tabel visits", "route /track", "route POST"])
def test_an_invalid_exemption_is_named(entry: str) -> None:
    with pytest.raises(ValueError, match=f"{entry}$"):
        Exemptions.parse(f"table orders\n{entry}")
