"""Log marks, waits for a line, and the last lines that a failure report quotes."""

import shutil
import threading
import tracemalloc
from types import SimpleNamespace

import pytest

from cutheal.harness.machine.logs.log_tail import last_lines
from cutheal.harness.machine.logs.logs import Log, Mark
from cutheal.harness.machine.processes import ProcessDied
from cutheal.harness.machine.processes.launch_spec import Exit
from cutheal.harness.machine.waits.waiting import WaitTimeout

TIMEOUT_REAL_S = 60.0


@pytest.fixture
def log(tmp_path):
    return Log(tmp_path / "s1.log")


def _append(log, text):
    with log.path.open("a") as file:
        file.write(text)


def test_only_lines_after_the_mark_match(log):
    assert log.mark() == Mark(0)
    assert log.last_lines(5) == ()
    log.path.write_bytes(b"member s3 DOWN\nbad name \xff\xfe\n")
    mark = log.mark()
    with pytest.raises(WaitTimeout) as caught:
        log.wait_for("DOWN", mark, within_real_s=0.01)
    assert "DOWN" in caught.value.name
    assert "bad" not in caught.value.last_seen
    _append(log, "member s2 DOWN\n")
    assert log.wait_for("DOWN", mark, within_real_s=0) == "member s2 DOWN"
    assert log.lines(mark) == ["member s2 DOWN"]
    assert log.wait_for("DOWN|bad", within_real_s=0) == "member s3 DOWN"
    assert log.wait_for("bad name", within_real_s=0) == r"bad name \xff\xfe"


def test_a_long_log_is_searched_in_bounded_memory(log):
    """The log has 20 MB, and the matching line is the last."""
    with log.path.open("w") as file:
        file.writelines(f"{'x' * 10_000}\n" for _ in range(2_000))
        file.write("ready\n")
    tracemalloc.start()
    assert log.wait_for("ready", within_real_s=TIMEOUT_REAL_S) == "ready"
    _, peak_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert peak_bytes < 10_000_000


def test_an_incomplete_line_matches_only_once_it_is_complete(log):
    _append(log, "rea")
    writer = threading.Timer(0.05, _append, (log, "dy\n"))
    writer.start()
    assert log.wait_for("^rea", within_real_s=TIMEOUT_REAL_S) == "ready"
    writer.join()


def test_a_wait_fails_when_the_process_dies_unless_its_last_line_matches(tmp_path):
    death = Exit(name="s1", pid=1, status=1, signal=None, last_lines=("bye",))
    log = Log(tmp_path / "s1.log")

    def died():
        raise ProcessDied(death)

    dead = Log(log.path, interrupt=died)
    _append(log, "bye\n")
    assert dead.wait_for("bye", within_real_s=60) == "bye"
    with pytest.raises(ProcessDied) as caught:
        dead.wait_for("ready", within_real_s=60)
    assert caught.value.exit.last_lines == ("bye",)


def test_last_lines_include_an_incomplete_line_and_respect_the_start_offset(log):
    _append(log, "x\n" * 600_000)
    begin = log.path.stat().st_size
    _append(log, "one\ntwo\nthree")
    assert last_lines(log.path, 2, begin) == ("two", "three")
    assert last_lines(log.path, 20, begin) == ("one", "two", "three")


def test_last_lines_start_at_a_fatal_error_that_ends_the_log(log):
    """The bottom of the stack is the same in every process, so it explains nothing."""
    crash = ["Fatal Python error: Aborted", "", "Current thread 0x1 (most recent call first):"]
    stack = [f'  File "x.py", line {number} in f' for number in range(30)]
    log.path.write_text("\n".join(["before", *crash, *stack]))
    assert log.last_lines(4) == (*crash, stack[0])
    log.path.write_text("\n".join([*crash, *stack, "started again", "ready"]))
    assert log.last_lines(2) == ("started again", "ready")


def test_last_lines_start_at_a_fatal_error_that_ends_with_a_c_stack(log):
    crash = ["Fatal Python error: Aborted", "", "Current thread's C stack trace (most recent call first):"]
    log.path.write_text("\n".join([*crash, *['  Binary file "python", at +0x1 [0x2]'] * 30]))
    assert log.last_lines(3) == tuple(crash)


def test_last_lines_mention_a_full_disk(log, monkeypatch):
    """The last output may be missing, and the full disk may be why the process exited."""
    _append(log, "member s3 DOWN\n")
    assert last_lines(log.path, 5) == ("member s3 DOWN",)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=0))
    assert last_lines(log.path, 5)[1].startswith("(the disk is full")
