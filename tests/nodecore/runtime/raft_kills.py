"""Simulates a kill -9 between any two file operations of the storage code, on real files."""

import gc
import os
import shutil
import sys
from collections.abc import Callable, Iterator
from functools import partial
from itertools import count
from pathlib import Path
from types import FrameType
from typing import Any

from cutheal.harness.machine.kernel import linux, macos
from cutheal.nodecore.raft import file_system


class Killed(BaseException):
    """Ends the traced code. The storage code has no handler for it that changes a file."""


def run_until_line(line_count: int, action: Callable[[], object]) -> bool:
    """Kill `action` after this many lines of `file_system`. Return False if it finished earlier."""
    remaining = line_count

    def trace(frame: FrameType, event: str, _argument: object) -> Any:
        nonlocal remaining
        if frame.f_code.co_filename != file_system.__file__:
            return None
        if event == "line":
            remaining -= 1
            if remaining < 0:
                raise Killed
        return trace

    previous = sys.gettrace()  # Coverage must go on after this test.
    sys.settrace(trace)
    try:
        action()
    except Killed:
        return True
    finally:
        sys.settrace(previous)
    assert remaining >= 0, "the storage code caught the kill"
    return False


def killed_at_each_line(original: Path, action: Callable[[Path], object]) -> Iterator[Path]:
    """Yield a copy of a directory for each point in `action`, as a kill at that point leaves it.

    A kill that leaves the same files as the previous one is skipped.
    """
    previous_files = None
    try:
        for line_count in count():
            copy = shutil.copytree(original, original.with_name(f"killed at line {line_count}"))
            if not run_until_line(line_count, partial(action, copy)):
                assert line_count > 10, "the storage code was not traced"
                return
            files = {path.name: path.read_bytes() for path in copy.iterdir()}
            if files != previous_files:
                yield copy
            previous_files = files
            shutil.rmtree(copy)
            if line_count % 100 == 0:
                _close_leaked_descriptors(original.parent)
    finally:
        _close_leaked_descriptors(original.parent)


def _close_leaked_descriptors(directory: Path) -> None:
    """Close the files of killed code, as the kernel would."""
    gc.collect(0)
    open_files = linux.descriptors if linux.LINUX else macos.open_files
    for descriptor, target in open_files(os.getpid()):
        if target.startswith(str(directory)):
            os.close(descriptor)
