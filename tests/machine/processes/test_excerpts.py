"""Long texts are shortened for messages, with a count of what was left out."""

import re

from cutheal.harness.cluster.waiting.convergence import DisagreementAges
from cutheal.output.excerpt import LINES_MAX, TEXT_CHARS_MAX, excerpt


def test_a_long_text_keeps_its_beginning_and_end() -> None:
    """Terminal control sequences and bidirectional overrides are escaped."""
    assert excerpt("\x1b[2Jgone\n\u202eabc 数据") == "\\x1b[2Jgone\n\\u202eabc 数据"
    assert excerpt("x" * TEXT_CHARS_MAX) == "x" * TEXT_CHARS_MAX
    shown = excerpt("waited for all " + "x" * 50_000 + " the end")
    assert shown.startswith("waited for all x")
    assert shown.endswith("x the end")
    assert "44023 more characters" in shown


def test_an_excerpt_is_its_text_or_is_shorter() -> None:
    for chars_max in (0, 1, 7, 200):
        for text in ("x" * length for length in range(300)):
            shown = excerpt(text, chars_max)
            assert shown == text or len(shown) < len(text)
            assert len(shown) < chars_max + 40


def test_an_excerpt_of_an_excerpt_counts_all_that_is_left_out() -> None:
    text = "x" * 1000
    for chars_max in range(0, 260, 7):
        for prefix in ("", "x" * 30, "x" * 90):
            shown = excerpt(prefix + excerpt(text, 200), chars_max)
            counts = re.findall(r" \[\.\.\. (\d+) more characters \.\.\.\] ", shown)
            assert shown.count("x") + sum(map(int, counts)) == len(prefix + text)
            assert shown.count("[") == shown.count("]") == len(counts)


def test_a_thousand_disagreements_are_cut_to_the_line_limit() -> None:
    ages = DisagreementAges()
    ages.update([f"key{number}: s1 has it; s2 has no such key" for number in range(1000)], 3.0)
    lines = ages.describe(5.0).splitlines()
    assert lines[0] == "  key0: s1 has it; s2 has no such key (for 2.0 scaled seconds)"
    assert lines[-1] == "  ... and 960 more lines"
    assert len(lines) == LINES_MAX + 1
