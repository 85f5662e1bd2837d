"""A file that is replaced atomically is always whole, and no draft stays behind."""

from pathlib import Path

import pytest

from cutheal.files.atomic_write import replacing, write_atomically


def test_an_interrupted_write_keeps_the_old_content_and_leaves_no_draft(tmp_path: Path) -> None:
    def write_half(path: Path) -> None:
        with replacing(path) as draft:
            draft.write_text("half")
            raise KeyboardInterrupt

    write_atomically(tmp_path / "file", "old")
    with pytest.raises(KeyboardInterrupt):
        write_half(tmp_path / "file")
    assert [path.read_text() for path in tmp_path.iterdir()] == ["old"]


def test_overlapping_writers_do_not_share_a_draft(tmp_path: Path) -> None:
    file = tmp_path / ("x" * 255)
    with replacing(file) as draft:
        draft.write_text("slow")
        write_atomically(file, "fast")
        assert file.read_text() == "fast"
    assert [path.read_text() for path in tmp_path.iterdir()] == ["slow"]
