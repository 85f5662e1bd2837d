"""Reusing a cluster for the next test, and keeping the cluster of a failed test for debugging."""

import os
import pty
from pathlib import Path

import pytest

from cutheal.harness.machine.processes import run_directories
from cutheal.harness.machine.processes.run_directories import Owner
from tests.plugin.conftest import InnerRun

STORY = """
import threading
def test_passes(cluster): pass
def test_has_just_the_same_next(cluster): pass
@pytest.mark.cluster(nodes=5)
def test_is_followed_by_another_size(cluster): pass
def test_fails(cluster): assert False
def test_fails_in_part(cluster, subtests):
    with subtests.test(): assert False
@pytest.mark.xfail(strict=True)
def test_fails_as_expected(cluster): assert False
def test_has_two(cluster, cluster_factory): cluster_factory()
def test_leaves_a_thread(cluster): threading.Thread(target=threading.Event().wait, daemon=True).start()
def test_is_followed_by_one_without(cluster): pass
def test_without(): pass
def test_is_the_last(cluster): pass
"""

STORY_OUTCOMES = {"passed": 8, "failed": 3, "xfailed": 1}
"""pytest counts a failed subtest and its parent test as two failures."""
if pytest.version_tuple < (9,):  # pytest-subtests lets the parent pass
    STORY_OUTCOMES |= {"passed": 9, "failed": 2}


def kept(inner: InnerRun) -> list[str]:
    return [note.rpartition("::")[2] for note in inner.notes if note.startswith("kept")]


def test_cluster_is_reused_only_after_a_pass_and_for_the_same_spec(fake_run: InnerRun) -> None:
    """Boot and reset appear as separate rows in the `--durations` table."""
    result = fake_run("--durations=0", "-vv", test=STORY)
    result.assert_outcomes(**STORY_OUTCOMES)
    assert kept(fake_run) == ["test_passes"]
    result.stdout.fnmatch_lines_random(
        [
            "0.25s boot     test_inner.py::test_passes",
            "0.25s boot     test_inner.py::test_is_the_last",
            "*s reset    test_inner.py::test_passes",
        ]
    )
    closed = [note for note in fake_run.notes if note.startswith("closed cluster")]
    assert len(closed) == 11


def test_no_reuse_starts_a_cluster_for_every_test(fake_run: InnerRun) -> None:
    fake_run(test=STORY, ini="cutheal_no_reuse = yes").assert_outcomes(**STORY_OUTCOMES)
    assert kept(fake_run) == []


# `--keep-cluster`: the cluster of a failed test keeps running.

FAILS = """
def test_fails(cluster): assert False
def test_passes(cluster): pass
"""


def test_keep_cluster_keeps_a_failed_cluster_until_pytest_exits(fake_run: InnerRun) -> None:
    """Its directory is preserved afterward, and the output mentions both."""
    fake_run.may_leave_directories = True
    result = fake_run("--keep-cluster", test=FAILS)
    result.stdout.fnmatch_lines(
        [
            "kept the cluster of test_inner.py::test_fails",
            "    s1 http://127.0.0.1:1 pid 7 log *s1.log",
            "kept the directory *",
        ]
    )
    assert [note for note in fake_run.notes if "close" in note] == [
        "closed cluster of test_inner.py::test_passes",
        "session closed",
    ]
    [directory] = fake_run.left_behind
    assert (
        f"kept the directory {fake_run.temporary / directory} (clusters of test_inner.py::test_fails)"
        in result.stdout.lines
    )


CLAIMS_AND_FAILS = """
def test_fails(cluster, request):
    from cutheal.fixtures.workers.runs import RUN
    from cutheal.harness.machine.processes import run_directories
    run_directories.claim(request.config.stash[RUN].directory, os.getpid())
    assert False
def test_passes(cluster): pass
"""


def test_keep_cluster_under_xdist_keeps_only_the_directory(fake_run: InnerRun) -> None:
    """A worker cannot wait for input. The directory loses its owner, so later runs do not delete it."""
    fake_run.may_leave_directories = True
    fake_run("--keep-cluster", "-n1", test=CLAIMS_AND_FAILS).assert_outcomes(passed=1, failed=1)
    assert sum("closed cluster" in note for note in fake_run.notes) == 2
    [directory] = fake_run.left_behind
    assert (fake_run.temporary / directory / "gw0" / "s1.log").exists()
    assert run_directories.remove_stale(fake_run.temporary) == []
    assert run_directories.owner_of(fake_run.temporary / directory) is Owner.UNKNOWN


def test_nothing_is_kept_when_nothing_failed(fake_run: InnerRun) -> None:
    fake_run("--keep-cluster", test="def test_passes(cluster): pass").assert_outcomes(passed=1)


def test_pytest_waits_for_enter_on_a_terminal(fake_run: InnerRun) -> None:
    """The cluster keeps running until the user presses Enter."""
    fake_run.may_leave_directories = True
    fake_run.prepare(test=FAILS)
    terminal, ours = pty.openpty()
    with fake_run.start("--keep-cluster", terminal=Path(os.ttyname(ours))) as run:
        before = read_until(terminal, b"Press Enter or Ctrl-C to stop the nodes and exit: ")
        os.close(ours)  # so that the terminal closes when pytest exits
        assert b"s2 http://127.0.0.1:1 pid 7" in before
        assert "session closed" not in fake_run.notes
        os.write(terminal, b"\n")
        assert b"1 failed, 1 passed" in read_until(terminal, None)
        assert run.wait() == 1
    os.close(terminal)
    assert fake_run.notes[-1] == "session closed"


def read_until(terminal: int, text: bytes | None) -> bytes:
    """Read pytest's output up to this text or to its end. The suite's timeout is the deadline."""
    seen = b""
    while text is None or text not in seen:
        try:
            chunk = os.read(terminal, 4096)
        except OSError:  # a terminal whose other side is closed
            chunk = b""
        if not chunk:
            assert text is None, f"pytest ended before it said {text!r}: {seen.decode()}"
            break
        seen += chunk
    return seen
