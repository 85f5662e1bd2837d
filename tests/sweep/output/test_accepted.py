"""The file of accepted findings: what it suppresses, what it survives, and when an entry is stale."""

import codecs
import gzip
import json
import resource
import tomllib
from pathlib import Path
from typing import Any

import pytest

from cutheal.files.text_files import UnreadableFile
from cutheal.harness.sweep.output.accepted import add_accepted, read_accepted
from cutheal.harness.sweep.output.files import UnwritableFile
from cutheal.harness.sweep.output.publish import OutputOptions, check_output_options
from cutheal.harness.sweep.results import FindingKind, SweepResult
from tests.sweep.output.samples import UNTRUSTED, call_site, finding, published, sweep, tried, untried

RESERVE, RELEASE = finding("reserve"), finding("release")


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "accepted.toml"


def report_of(result: SweepResult, path: Path) -> Any:
    published(result, accepted_path=path, json_path=path.with_name("sweep.json"))
    return json.loads(path.with_name("sweep.json").read_text())


def test_only_findings_that_were_not_accepted_are_new(path: Path) -> None:
    assert published(sweep([RESERVE]), accepted_path=path).new_findings == 1
    assert not path.exists()
    accepting = published(sweep([RESERVE]), accepted_path=path, accept=True)
    assert accepting.new_findings == 0
    assert RESERVE.reproduce in accepting.output
    later = published(sweep([RESERVE, RELEASE]), accepted_path=path)
    assert later.new_findings == 1
    assert RELEASE.reproduce in later.output
    assert RESERVE.fault.id not in later.output


def test_the_file_depends_on_neither_line_numbers_nor_the_order_of_findings(path: Path) -> None:
    other = path.with_name("other.toml")
    add_accepted(path, [RESERVE, RELEASE])
    add_accepted(other, [finding("release", line=7), finding("reserve", line=8)])
    assert path.read_bytes() == other.read_bytes()
    entries = tomllib.loads(path.read_text())["accepted"]
    assert [entry["at"] for entry in entries] == ["shop/stock.py::release", "shop/stock.py::reserve"]


@pytest.mark.parametrize("mark", [b"", codecs.BOM_UTF8])
@pytest.mark.parametrize("newline", [b"\n", b"\r\n"])
def test_accepting_appends_to_the_users_text(path: Path, mark: bytes, newline: bytes) -> None:
    lines = ["# Checked in März.", "[[accepted]]", f"key = '{RESERVE.key}'  # harmless", "reason = 'a cache'"]
    original = mark + newline.join(line.encode() for line in lines)
    path.write_bytes(original)
    path.chmod(0o640)
    add_accepted(path, [RESERVE, RELEASE])
    assert path.read_bytes().startswith(original + b"\n")
    assert path.stat().st_mode & 0o777 == 0o640
    reasons = {key: entry.reason for key, entry in read_accepted(path).items()}
    assert reasons == {RESERVE.key: "a cache", RELEASE.key: ""}


def test_a_write_that_fails_halfway_leaves_the_file_as_it_was(path: Path) -> None:
    add_accepted(path, [RESERVE])
    original = path.read_bytes()
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (len(original) + 20, limits[1]))
    try:
        with pytest.raises(UnwritableFile, match=path.name):
            add_accepted(path, [RELEASE])
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert path.read_bytes() == original


def test_a_compressed_file_is_read_but_not_damaged_by_appending(tmp_path: Path) -> None:
    path = tmp_path / "accepted.toml.gz"
    path.write_bytes(gzip.compress(b"[[accepted]]\nkey = 'a'\n"))
    with pytest.raises(UnwritableFile):
        add_accepted(path, [RESERVE])
    assert list(read_accepted(path)) == ["a"]


def test_accepting_nothing_creates_no_file(path: Path) -> None:
    published(sweep(), accepted_path=path, accept=True)
    assert not path.exists()


@pytest.mark.parametrize("reasons", [("", "known"), ("known", "")])
def test_a_repeated_entry_keeps_its_reason(path: Path, reasons: tuple[str, str]) -> None:
    path.write_text("".join(f"[[accepted]]\nkey = 'a'\nreason = '{reason}'\n" for reason in reasons))
    assert read_accepted(path)["a"].reason == "known"


def test_any_function_name_can_be_accepted(path: Path) -> None:
    assert add_accepted(path, [finding(UNTRUSTED)]) == list(read_accepted(path).values())


@pytest.mark.parametrize(
    "content",
    [
        b"[[accepted]\n",
        b"<<<<<<< HEAD\n",
        b"[[accepted]]\nreason = 'no key'\n",
        b"[[accepted]]\nkey = 5\n",
        b'[[accepted]]\nkey = "a"\n"rea\\nson" = "b"\n',
        b"[project]\nname = 'another file'\n",
        b"key = '\xff'",
    ],
)
def test_an_invalid_file_is_refused_in_one_line_and_never_changed(path: Path, content: bytes) -> None:
    path.write_bytes(content)
    with pytest.raises(UnreadableFile, match=path.name) as refusal:
        check_output_options(OutputOptions(accepted_path=path))
    assert "\n" not in str(refusal.value)
    assert published(sweep([RESERVE]), accepted_path=path, accept=True).new_findings == 1
    assert path.read_bytes() == content


def test_an_inline_array_is_read_but_not_damaged_by_appending(path: Path) -> None:
    path.write_text("accepted = [{key = 'a'}]\n")
    with pytest.raises(UnwritableFile):
        add_accepted(path, [RESERVE])
    assert list(read_accepted(path)) == ["a"]


def test_an_entry_is_stale_when_its_call_site_was_tried_without_the_finding(path: Path) -> None:
    add_accepted(path, [RESERVE])
    fixed = sweep(other_sites=(tried(call_site("reserve")),))
    assert report_of(fixed, path)["stale_accepted"] == [RESERVE.key]
    quiet = published(fixed, accepted_path=path, accept=True, verbosity=-1)
    assert quiet.new_findings == 0
    assert f"{RESERVE.key} unsafe retry shop/stock.py::reserve (EXEC)" in quiet.output
    assert list(read_accepted(path)) == [RESERVE.key]


@pytest.mark.parametrize(
    "result",
    [
        pytest.param(sweep([RELEASE]), id="other tests were selected"),
        pytest.param(sweep(other_sites=(untried("reserve"),)), id="out of time"),
        pytest.param(sweep(other_sites=(tried(RESERVE.site),), unconfirmed=(RESERVE,)), id="seen once"),
    ],
)
def test_an_entry_is_not_stale_without_evidence(path: Path, result: SweepResult) -> None:
    add_accepted(path, [RESERVE])
    report = report_of(result, path)
    assert (report["stale_accepted"], report["unchecked_accepted"]) == ([], [RESERVE.key])


@pytest.mark.parametrize("is_deep", [False, True])
def test_only_a_deep_sweep_makes_a_deep_finding_stale(path: Path, is_deep: bool) -> None:
    add_accepted(path, [finding("reserve", kind=FindingKind.NO_RECOVERY)])
    report = report_of(sweep(other_sites=(tried(RESERVE.site),), is_deep=is_deep), path)
    assert bool(report["stale_accepted"]) == is_deep
