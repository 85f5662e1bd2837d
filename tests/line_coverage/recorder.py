"""Records the lines that this process runs. A `.pth` file starts it in each interpreter of an environment.

A source file has a record, in which byte N is 1 once line N has run. Each line causes one event in a process,
so the code runs at its normal speed. This must import nothing that is not loaded yet.
"""

import sys
from os import O_RDONLY, O_WRONLY, close, pwrite, read
from os import open as open_descriptor

TOOL_ID = 4  # Lower numbers are reserved for debuggers, coverage.py and profilers.
RECORD_BYTES_MAX = 65536
LINKED_PACKAGES = ("cutheal/fixtures/", "cutheal/harness/", "cutheal/nodecore/")
BOOT_ID = "/proc/sys/kernel/random/boot_id"


def record_name(relative_path):
    """Return the name of a file's record, whichever of its two paths Python has imported it from."""
    if relative_path.startswith(LINKED_PACKAGES):
        relative_path = relative_path.removeprefix("cutheal/")
    return relative_path.replace("/", "-")


def read_or_none(path):
    try:
        descriptor = open_descriptor(path, O_RDONLY)
    except OSError:
        return None
    try:
        return read(descriptor, RECORD_BYTES_MAX)
    finally:
        close(descriptor)


def mark_as_run(path, line):
    """Return whether that has worked. It may not, for example if a test has used up the descriptors."""
    try:
        descriptor = open_descriptor(path, O_WRONLY)
        try:
            pwrite(descriptor, b"\1", line)
        finally:
            close(descriptor)
    except OSError:
        return False
    return True


def start(root, directory, boot_id):
    """Record the lines of the files below `root` that have a record in `directory`."""
    if read_or_none(BOOT_ID) != boot_id:  # In a deterministic run, what was recorded must not matter.
        return
    monitoring, records = sys.monitoring, {}
    if monitoring.get_tool(TOOL_ID):  # Python can read a `.pth` file twice.
        return

    def load(filename):
        if not filename.startswith(f"{root}/"):
            return None
        path = f"{directory}/{record_name(filename[len(root) + 1 :])}"
        lines = read_or_none(path)
        return (path, lines) if lines else None

    def on_call(code, _offset):
        if code.co_filename not in records:
            records[code.co_filename] = load(code.co_filename)
        if records[code.co_filename]:
            monitoring.set_local_events(TOOL_ID, code, monitoring.events.LINE)
        return monitoring.DISABLE

    def on_line(code, line):
        path, lines = records[code.co_filename]
        is_recorded = lines[line : line + 1] != b"\0" or mark_as_run(path, line)
        return monitoring.DISABLE if is_recorded else None

    monitoring.use_tool_id(TOOL_ID, "line coverage")
    monitoring.register_callback(TOOL_ID, monitoring.events.PY_START, on_call)
    monitoring.register_callback(TOOL_ID, monitoring.events.LINE, on_line)
    monitoring.set_events(TOOL_ID, monitoring.events.PY_START)
