"""A search reads only the lines between two offsets, whatever their length."""

import pytest

from cutheal.harness.machine.logs.log_search import blocks_with, line_start

MEBIBYTE = 1 << 20


@pytest.mark.parametrize(
    ("text", "expected"),
    [("", 0), ("a", 0), ("a\n", 2), ("a\nbc", 2), ("a\n" + "b" * 2 * MEBIBYTE, 2 + 2 * MEBIBYTE)],
    ids=["empty", "incomplete", "complete", "both", "endless"],
)
def test_a_line_starts_after_the_last_newline(tmp_path, text, expected):
    (log := tmp_path / "log").write_text(text)
    assert line_start(log, len(text)) == expected


def test_a_line_at_the_end_of_a_block_stays_whole(tmp_path):
    text = "tea 0\n" + "x" * (MEBIBYTE - 3) + "\nTEA 1\n" + "y\n" * MEBIBYTE
    (log := tmp_path / "log").write_text(text + "tea 2\n")
    (block,) = blocks_with(["tea"], log, len("tea 0\n"), len(text))
    assert block[1:] == ["TEA 1"]


def test_a_missing_log_is_empty(tmp_path):
    assert line_start(tmp_path / "log", 0) == 0
    assert list(blocks_with(["tea"], tmp_path / "log", 0, 9)) == []
