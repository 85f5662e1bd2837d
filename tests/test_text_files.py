"""UTF-8 is read however it was saved. Anything else, and input past a limit, is refused in one line."""

import bz2
import gzip
import json
import os
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from cutheal import Schedule
from cutheal.files import text_files
from cutheal.files.text_files import (
    MAX_DEPTH,
    MAX_DIGITS,
    MIB,
    UnreadableFile,
    check_json_limits,
    read_json_text,
    read_text,
    read_toml,
    text_lines,
)

TEXT = "größe = 1\n数据 = 2\n"


def read_lines(path: Path, **limits: int) -> str:
    return "".join(text_lines(path, **limits))


def saved(path: Path, content: bytes) -> Path:
    path.write_bytes(gzip.compress(content) if path.suffix.lower() == ".gz" else content)
    return path


@pytest.mark.parametrize("name", ["file", "file.gz", "FILE.GZ"])
@pytest.mark.parametrize("newline", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_the_same_text_is_read_however_it_was_saved(
    tmp_path: Path, name: str, newline: str, encoding: str
) -> None:
    file = saved(tmp_path / name, TEXT.replace("\n", newline).encode(encoding))
    assert read_text(file) == TEXT
    assert list(text_lines(file)) == TEXT.splitlines(keepends=True)


def test_a_schedule_may_begin_with_a_byte_order_mark() -> None:
    schedule = Schedule.from_json('{"nodes": ["s1"], "for_s": 1, "faults": []}')
    text = "\ufeff" + schedule.to_json()
    assert Schedule.from_json(text) == Schedule.from_json(text.encode()) == schedule


def test_an_empty_file_has_no_lines(tmp_path: Path) -> None:
    """That is no mistake."""
    (tmp_path / "file").touch()
    assert list(text_lines(tmp_path / "file")) == []


NOT_UTF8 = {
    **{name: "\na = 1\n".encode(name) for name in ("utf-16", "utf-16-le", "utf-16-be", "utf-32")},
    "latin-1": "a\ngröße".encode("latin-1"),
    "late": b"a\n" * 50_000 + b"\xf6\n",
    "gzip": gzip.compress(TEXT.encode()),
    "bzip2": bz2.compress(TEXT.encode()),
}


@pytest.mark.parametrize("read", [read_text, read_lines, read_json_text, read_toml])
@pytest.mark.parametrize("name", NOT_UTF8)
def test_anything_but_utf8_is_refused_in_one_line(
    tmp_path: Path, name: str, read: Callable[[Path], object]
) -> None:
    file = saved(tmp_path / name, NOT_UTF8[name])
    with pytest.raises(UnreadableFile, match="UTF-8") as refusal:
        read(file)
    [line] = str(refusal.value).splitlines()
    assert str(file) in line


def test_a_file_that_cannot_be_read_is_named(tmp_path: Path) -> None:
    packed = gzip.compress(TEXT.encode())
    damaged = {"half.gz": packed[:-9], "plain.gz": TEXT.encode(), "corrupt.gz": packed[:10] + b"\xff" * 30}
    for name, content in damaged.items():
        (tmp_path / name).write_bytes(content)
    for name in (*damaged, ".", "missing"):
        with pytest.raises(UnreadableFile) as refusal:
            read_text(tmp_path / name)
        [line] = str(refusal.value).splitlines()
        assert str(tmp_path / name) in line


@pytest.mark.parametrize("name", ["file", "file.gz"])
def test_size_limit_applies_to_the_decompressed_text_before_any_line_is_read(
    tmp_path: Path, name: str
) -> None:
    file = saved(tmp_path / name, b"x\n".ljust(MIB))
    assert len(read_text(file, max_mib=1)) == len(read_lines(file, max_mib=1)) == MIB
    saved(file, b"x\n".ljust(MIB + 1))
    with pytest.raises(UnreadableFile, match="1 MiB"):
        read_text(file, max_mib=1)
    with pytest.raises(UnreadableFile, match="1 MiB"):
        next(text_lines(file, max_mib=1))


def test_only_a_file_that_expands_like_a_bomb_is_refused_below_the_size_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(text_files, "GIB_IN_MIB", 1)
    assert len(read_lines(saved(tmp_path / "usual.gz", os.urandom(MIB).hex().encode()))) == 2 * MIB
    with pytest.raises(UnreadableFile, match="limit"):
        read_lines(saved(tmp_path / "bomb.gz", b" " * 2 * MIB))


@pytest.mark.parametrize("read", [read_text, read_lines, read_json_text, read_toml])
def test_endless_file_is_refused(read: Callable[..., object]) -> None:
    with subprocess.Popen(["yes", "x" * 100], stdout=subprocess.PIPE) as writer:
        assert writer.stdout is not None
        with pytest.raises(UnreadableFile, match="2 MiB"):
            read(Path(f"/dev/fd/{writer.stdout.fileno()}"), max_mib=2)


def test_json_is_read_up_to_the_nesting_limit(tmp_path: Path) -> None:
    file = tmp_path / "file"
    deepest = "[" * MAX_DEPTH + "]" * MAX_DEPTH
    file.write_text(deepest)
    assert read_json_text(file) == deepest
    for text in (f'{{"a": {deepest}}}', f'{{"a": {deepest}, "a": 1}}', "[" * 100_000, "1" * (MAX_DIGITS + 1)):
        file.write_text(text)
        with pytest.raises(UnreadableFile, match="limit"):
            read_json_text(file)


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


def test_toml_is_read_up_to_the_nesting_limit(tmp_path: Path) -> None:
    deepest = "[" * MAX_DEPTH + "]" * MAX_DEPTH
    assert read_toml(saved(tmp_path / "file", f"a = {deepest}".encode())) == {"a": json.loads(deepest)}
    with pytest.raises(UnreadableFile, match=f"{MAX_DEPTH} levels"):
        read_toml(saved(tmp_path / "file", f"a.b = {deepest}".encode()))


def test_toml_strings_and_comments_do_not_count_as_nesting(tmp_path: Path) -> None:
    noise = "[a.{" * 200
    text = f"""# it's {noise}\na = "{noise}"\nb = '{noise}'\nc = \'\'\'\n{noise}\'\'\'\n"""
    (tmp_path / "file").write_text(text)
    assert read_toml(tmp_path / "file") == dict.fromkeys("abc", noise)
