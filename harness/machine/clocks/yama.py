"""Yama, the Linux security module that restricts ptrace and access to `/proc/PID/mem`.

With `kernel.yama.ptrace_scope=1`, which is Ubuntu's default, an ordinary user's process may access only:

- its descendants, such as the nodes in proxy mode;
- processes in a user namespace that the user has created, such as the nodes in namespace mode;
- processes that have named it, or one of its ancestors, with PR_SET_PTRACER.

A tracer is in none of these relations to the process that starts it, so that process has to name itself until
the tracer has attached. `start_tracer` in `shim/tracer.c` does the same for commands.
"""

import ctypes
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from cutheal.harness.machine.kernel import linux

SCOPE_FILE = Path("/proc/sys/kernel/yama/ptrace_scope")

_PR_SET_PTRACER = 0x59616D61
_NO_TRACER = 0


@contextmanager
def traceable_by_descendants() -> Iterator[None]:
    """Let the descendants of this process attach to it. A tracer stays attached after the block."""
    _set_tracer(os.getpid())
    try:
        yield
    finally:
        _set_tracer(_NO_TRACER)


def ptrace_advice() -> str:
    """Return the likely reason why ptrace was denied on this machine, together with the remedy."""
    scope = None
    with suppress(OSError):  # This kernel has no Yama.
        scope = SCOPE_FILE.read_text().strip()
    if scope == "2":
        return (
            "kernel.yama.ptrace_scope is 2, which allows ptrace only with CAP_SYS_PTRACE: run "
            "`sudo sysctl -w kernel.yama.ptrace_scope=1`"
        )
    if scope == "3":
        return (
            "kernel.yama.ptrace_scope is 3, which forbids ptrace until the next boot: set it to 1 in "
            "/etc/sysctl.d and reboot"
        )
    return "if this is a container, start it with `--cap-add SYS_PTRACE`"


def _set_tracer(pid: int) -> None:
    with suppress(OSError):  # Without Yama the call fails, and is not needed.
        linux.call("prctl", "naming a tracer", _PR_SET_PTRACER, ctypes.c_ulong(pid), 0, 0, 0)
