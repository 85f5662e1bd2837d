"""One text, however it was saved; and what is no text is named."""

import bz2
import gzip
import json
import zipfile
from collections.abc import Callable
from pathlib import Path

import pytest

from cutheal.text_files import (
    MAX_DEPTH,
    MAX_DIGITS,
    MIB,
    UnreadableFile,
    check_json_limits,
    read_bytes,
    read_json,
    read_text,
    read_toml,
    text_lines,
)

TEXT = "größe = 1\n数据 = 2\n"


SAVED = {
    "UTF-8": TEXT.encode(),
    "with a mark": TEXT.encode("utf-8-sig"),
    "UTF-16 with a mark": TEXT.encode("utf-16"),
    "UTF-16, little end first": TEXT.encode("utf-16-le"),
    "UTF-16, big end first": TEXT.encode("utf-16-be"),
    "UTF-32": TEXT.encode("utf-32"),
    "with the line ends of Windows": TEXT.replace("\n", "\r\n").encode(),
    "packed": gzip.compress(TEXT.encode("utf-16")),
}


@pytest.mark.parametrize("how", SAVED)
def test_the_same_text_is_read_however_it_was_saved(tmp_path: Path, how: str) -> None:
    """With a mark or without, with the line ends of any system, packed or not."""
    (tmp_path / "file").write_bytes(SAVED[how])
    assert read_text(tmp_path / "file") == TEXT
    assert list(text_lines(tmp_path / "file")) == TEXT.splitlines(keepends=True)


def test_an_empty_file_has_no_lines(tmp_path: Path) -> None:
    """That is no mistake."""
    (tmp_path / "file").touch()
    assert list(text_lines(tmp_path / "file")) == []


def test_what_is_no_text_is_named(tmp_path: Path) -> None:
    """A legacy code page with its byte, an archive by its kind, half a file, a directory, no file."""
    zipped = tmp_path / "zipped"
    with zipfile.ZipFile(zipped, "w") as archive:
        archive.writestr("a", TEXT)
    named = {
        "latin": ("a\ngröße".encode("latin-1"), "0xf6"),
        "zipped": (zipped.read_bytes(), "zip"),
        "bz": (bz2.compress(b"a"), "bzip2"),
        "half": (gzip.compress(TEXT.encode())[:-9], "half"),
    }
    for name, (content, said) in named.items():
        (tmp_path / name).write_bytes(content)
        with pytest.raises(UnreadableFile) as problem:
            read_text(tmp_path / name)
        assert said in str(problem.value)
        assert "\n" not in str(problem.value)
    for missing in (tmp_path, tmp_path / "none"):
        with pytest.raises(UnreadableFile):
            read_text(missing)


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_size_limit_applies_to_the_decompressed_text(tmp_path: Path, pack: Callable[[bytes], bytes]) -> None:
    file = tmp_path / "file"
    file.write_bytes(pack(b"x" * MIB))
    assert len(read_text(file, max_mib=1)) == MIB
    assert len(next(text_lines(file, max_line_mib=1))) == MIB
    file.write_bytes(pack(b"x" * (MIB + 1)))
    with pytest.raises(UnreadableFile, match="1 MiB"):
        read_text(file, max_mib=1)
    with pytest.raises(UnreadableFile, match="1 MiB"):
        next(text_lines(file, max_line_mib=1))


@pytest.mark.parametrize("read", [read_text, read_bytes, read_json, read_toml])
def test_endless_file_is_refused(read: Callable[..., object]) -> None:
    with pytest.raises(UnreadableFile, match="2 MiB"):
        read(Path("/dev/zero"), max_mib=2)


def test_json_is_read_up_to_the_nesting_limit(tmp_path: Path) -> None:
    file = tmp_path / "file"
    deepest = "[" * MAX_DEPTH + "]" * MAX_DEPTH
    file.write_text(deepest)
    assert read_json(file) == json.loads(deepest)
    for text in (f'{{"a": {deepest}}}', "[" * 100_000, "1" * (MAX_DIGITS + 1)):
        file.write_text(text)
        with pytest.raises(UnreadableFile, match="limit"):
            read_json(file)


def test_brackets_and_digits_in_json_strings_do_not_count() -> None:
    strings = ['\\"[{' * 1000, "1" * 10_000, "ends with a backslash\\"]
    check_json_limits(json.dumps([strings] * 200), "strings")
    with pytest.raises(UnreadableFile):
        check_json_limits(json.dumps([*strings, [[]]]), "strings", max_depth=2)


@pytest.mark.parametrize(
    "text",
    ["a = " + "[" * 5000, "a = " + "{b = " * 5000, "a." * 100_000 + "a = 1", "[" + '"a" . ' * 5000 + "a]"],
    ids=["arrays", "inline tables", "dotted key", "table header"],
)
def test_deeply_nested_toml_is_refused(tmp_path: Path, text: str) -> None:
    (tmp_path / "file").write_text(text)
    with pytest.raises(UnreadableFile, match=f"{MAX_DEPTH} levels"):
        read_toml(tmp_path / "file")


def test_toml_strings_and_comments_do_not_count_as_nesting(tmp_path: Path) -> None:
    noise = "[a.{" * 200
    text = f"""# it's {noise}\na = "{noise}"\nb = '{noise}'\nc = \'\'\'\n{noise}\'\'\'\n"""
    (tmp_path / "file").write_text(text)
    assert read_toml(tmp_path / "file") == dict.fromkeys("abc", noise)
