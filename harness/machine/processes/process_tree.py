"""Signals a whole process tree without missing a child that is forked meanwhile.

A process with a pending SIGSTOP or SIGKILL cannot fork. The tree is therefore scanned repeatedly, and it is
complete once a scan finds no new process.

Parents are stopped before their children. A parent in vfork() blocks in the kernel until its child calls
exec(), so it would never stop if the child were stopped first.

A tracer, such as the one of time dilation, is never stopped. A traced process gets a signal only when its
tracer passes it on, so one thread would wait for the tracer while all others ran on.
"""

import os
import signal
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress

from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.waits import waiting

TREE_SIGNALS = frozenset({signal.SIGKILL, signal.SIGTERM, signal.SIGSTOP, signal.SIGCONT})
"""The signals that go to all processes of a node. Any other signal goes only to its main process."""

TERMINATE_PARENTS_FIRST = 255
"""Not a signal, but a request to a supervisor: send each process SIGTERM only once its parent has exited."""

TERMINATE_MAIN = 254
"""Another request: send SIGTERM only to the main process, and kill the others once it has exited."""

END_WITH_MAIN = 253
"""Another request: whenever the main process exits by itself, kill the others, unless it has daemonized."""

_PARENT_STOP_TIMEOUT_REAL_S = 1.0
"""After this long, the children are stopped anyway, because the parent may be blocked on a disk."""


def descendants(pid: int) -> list[int]:
    """Return the living descendants of a process, parents before their children."""
    return [descendant for descendant in linux.with_descendants([pid])[1:] if linux.is_running(descendant)]


def tracers_of(pids: Iterable[int]) -> set[int]:
    """Return the processes that trace any of these."""
    return {tracer for pid in pids if (tracer := linux.tracer_of(pid)) is not None}


def without_tracers(pids: list[int]) -> list[int]:
    """Return the processes that trace none of the others."""
    tracers = tracers_of(pids)
    return [pid for pid in pids if pid not in tracers]


def topmost(pids: list[int]) -> list[int]:
    """Return the processes whose parent is not among these."""
    children = {child for pid in pids for child in linux.children(pid)}
    return [pid for pid in pids if pid not in children]


def send(signal_number: int, pids: Iterable[int]) -> None:
    """Send a signal to each process, ignoring errors. A caller that needs the effect must verify it."""
    for pid in pids:
        with suppress(ProcessLookupError, PermissionError):
            os.kill(pid, signal_number)


def signal_all(signal_number: int, scan: Callable[[], list[int]], *, is_paused: bool = False) -> None:
    """Send a signal once to every process that `scan` returns.

    SIGTERM is sent to a frozen snapshot of the tree, so that helpers started by the shutdown handlers are
    spared. A process that was stopped before stays stopped.

    Args:
        signal_number: The signal.
        scan: Returns the processes, parents before their children.
        is_paused: Whether the tree has been sent SIGSTOP and no SIGCONT since. A traced process also stops
            for its tracer, and /proc does not tell the two apart.
    """
    if signal_number == signal.SIGCONT:
        send(signal_number, scan()[::-1])  # Children first, so that no parent sees a stopped child.
    elif signal_number == signal.SIGTERM:
        already_stopped = [
            pid for pid in scan() if linux.is_stopped(pid) and (is_paused or linux.tracer_of(pid) is None)
        ]
        tree = _signal_until_stable(signal.SIGSTOP, lambda: without_tracers(scan()))
        send(signal_number, tree)
        send(signal.SIGCONT, [pid for pid in tree[::-1] if pid not in already_stopped])
    elif signal_number == signal.SIGSTOP:
        _signal_until_stable(signal_number, lambda: without_tracers(scan()))
    else:
        _signal_until_stable(signal_number, scan)


def _signal_until_stable(signal_number: int, scan: Callable[[], list[int]]) -> list[int]:
    """Send SIGSTOP or SIGKILL until a scan finds no new process, and return the signaled pids."""
    signaled: list[int] = []
    while new_pids := [pid for pid in scan() if pid not in signaled]:
        for pid in new_pids:
            if signal_number == signal.SIGSTOP and signaled:
                _wait_until_stopped(signaled[-1])
            send(signal_number, [pid])
            signaled.append(pid)
    return signaled


def _wait_until_stopped(pid: int) -> None:
    with suppress(waiting.WaitTimeout):
        waiting.wait_for(
            f"pid {pid} to stop", lambda: _is_stopped_or_gone(pid), bool, _PARENT_STOP_TIMEOUT_REAL_S
        )


def _is_stopped_or_gone(pid: int) -> bool:
    return linux.is_stopped(pid) or not linux.is_running(pid)


def reap_children() -> Iterator[tuple[int, int]]:
    """Reap every child that has exited, and yield its pid and wait status.

    Raises:
        ChildProcessError: This process has no children left.
    """
    while (child := os.waitpid(-1, os.WNOHANG))[0]:
        yield child


def describe(pids: list[int]) -> str:
    """Format the command line and pid of each process for an error message."""
    return ", ".join(f"{linux.command_line(pid)} (pid {pid})" for pid in pids) or "nothing"
