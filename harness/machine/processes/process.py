"""A handle for one of the launcher's processes, together with all of its descendants.

Killing, terminating, pausing and resuming apply to the whole process tree, and a pause or resume is verified
before it returns. Every wait ends immediately if the process or its launcher dies.
"""

import signal
from collections.abc import Callable, Iterable
from enum import StrEnum
from typing import Protocol

from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.launcher.launcher_protocol import Spawned
from cutheal.harness.machine.logs.logs import Log
from cutheal.harness.machine.processes import process_tree
from cutheal.harness.machine.processes.coverage_support import coverage_is_active
from cutheal.harness.machine.processes.launch_spec import Exit, Launch
from cutheal.harness.machine.processes.process_errors import ProcessDied
from cutheal.harness.machine.waits.waiting import START_REAL_S, WaitTimeout, wait_for

STATE_CHANGE_TIMEOUT_REAL_S = 10.0
"""This is generous, because a thread inside a system call stops only when the call returns."""

EXIT_REAL_S = 15.0
"""The time that a node has to exit. It covers draining after SIGTERM, the release of its ports by the kernel,
and the delay with which a busy container engine reports an exit."""

KILL_TIMEOUT_REAL_S = 5.0
"""How long a process may take to exit after SIGKILL. The kernel normally needs milliseconds."""


class ProcessState(StrEnum):
    """The state of a node's process. The harness causes every state except CRASHED and DONE."""

    RUNNING = "running"
    PAUSED = "paused"
    KILLED = "killed"
    TERMINATED = "terminated"
    REMOVED = "removed"
    CRASHED = "crashed"
    DONE = "done"
    """It finished its work successfully, as a migration does. This is no fault, and no wait includes it."""
    POWERED_OFF = "without power"

    @property
    def is_fault(self) -> bool:
        """Whether the node is unavailable although its peers expect it to run."""
        return self not in (ProcessState.RUNNING, ProcessState.DONE)


class ProcessOwner(Protocol):
    """The part of `Launcher` that a `Process` needs."""

    @property
    def is_alive(self) -> bool:
        """Whether the launcher still accepts requests."""

    def signal_process(self, spawn_number: int, signal_number: int) -> bool:
        """Send a signal to a process, and return whether the process still existed."""

    def raise_if_lost(self) -> None:
        """Raise LauncherDied if the launcher is gone."""


class Process:
    """A process that cutheal has started, such as that of a node. Its descendants form its *tree*.

    To stop a node, use the node's own methods. An exit that you cause through this object counts as a crash.

    Example:
        worker.process.signal(signal.SIGHUP)
    """

    def __init__(self, owner: ProcessOwner, spawned: Spawned, launch: Launch) -> None:
        self._owner = owner
        self._number = spawned.number
        self.root_pid = spawned.root_pid
        self.name = launch.name
        self.pid = spawned.pid
        self.exit: Exit | None = None
        self.was_killed_alive = False
        """Whether `kill` was called before the process was known to have exited."""
        self.earlier_restarts = 0
        """How often a restart policy had replaced the node's process when this one started."""
        self.log = Log(launch.log_path, interrupt=self.raise_if_dead)

    def __repr__(self) -> str:
        return f"<Process {self.name} pid {self.pid} {self.exit or 'alive'}>"

    @property
    def is_alive(self) -> bool:
        """Whether neither the process nor its launcher is known to have exited."""
        return self.exit is None and self._owner.is_alive

    @property
    def restarts(self) -> int:
        """How often a restart policy has started the node again."""
        return self.earlier_restarts

    def raise_if_dead(self) -> None:
        """Raise ProcessDied or LauncherDied if either has exited. Pass this to `wait_for` as `interrupt`."""
        if self.exit is not None:
            raise ProcessDied(self.exit)
        self._owner.raise_if_lost()

    @property
    def live_pids(self) -> list[int]:
        """The pids of the process and all of its running descendants, including detached daemons."""
        descendants = process_tree.descendants(self.root_pid)
        is_supervised = self.root_pid != self.pid
        return descendants if is_supervised else [self.pid, *descendants]

    def signal(self, number: int) -> None:
        """Send a signal. Raises ProcessDied if the process has exited."""
        if not self._owner.signal_process(self._number, number):
            self.raise_if_dead()

    def kill(self) -> None:
        """Send SIGKILL to the whole tree. This does nothing if it has already exited."""
        self.was_killed_alive |= self.exit is None
        self._owner.signal_process(self._number, signal.SIGKILL)

    def end(self) -> None:
        """Kill the whole tree and wait until it is gone, so that its ports are free."""
        self.kill()
        self.wait(KILL_TIMEOUT_REAL_S)

    def terminate(self) -> None:
        """Send SIGTERM to the whole tree, unless it has exited. A paused process receives it on resume."""
        self._owner.signal_process(self._number, signal.SIGTERM)

    def terminate_parents_first(self) -> None:
        """Send SIGTERM like `terminate`, but leave it to each parent to stop its own children."""
        if self.root_pid == self.pid:  # There is no supervisor that could adopt orphans.
            self.terminate()
        else:
            self._owner.signal_process(self._number, process_tree.TERMINATE_PARENTS_FIRST)

    def terminate_main(self) -> None:
        """Send SIGTERM only to the main process. The rest of the tree is killed once that has exited.

        If the command has daemonized, each process that it has left without a parent is a main process.
        """
        self._owner.signal_process(self._number, process_tree.TERMINATE_MAIN)

    def end_with_main(self) -> None:
        """Make any exit of the main process end the tree, unless it leaves a daemon in a new session."""
        if self.root_pid != self.pid:  # Without a supervisor, the tree always ends with its main process.
            self._owner.signal_process(self._number, process_tree.END_WITH_MAIN)

    def wait_signalable(self) -> None:
        """Wait until a signal would reach the program, or it has exited. Only a container takes time."""

    def pause(self) -> None:
        """Send SIGSTOP to the whole tree, and wait until every thread has stopped. Raises ProcessDied."""
        self._signal_and_verify(signal.SIGSTOP, "stopped", stopped=True)

    def wake(self) -> None:
        """Send SIGCONT to the whole tree without waiting. This does nothing if it has already exited."""
        self._owner.signal_process(self._number, signal.SIGCONT)

    def resume(self) -> None:
        """Send SIGCONT to the whole tree, and wait until all of it runs again. Raises ProcessDied."""
        self._signal_and_verify(signal.SIGCONT, "running again", stopped=False)

    def wipe(self) -> None:
        """Delete the state kept outside the node's directory. Only containers have such state."""

    def discard(self) -> None:
        """Delete what a restart would reuse, except for the node's data. Only containers have such state."""

    def wait(self, within_real_s: float) -> Exit:
        """Wait until the whole tree is gone, and return how the process ended.

        Raises:
            WaitTimeout: Some processes are still running. The message lists them.
            LauncherDied: The launcher is gone.
        """
        exit_info = wait_for(
            f"the end of {self.name} (pid {self.pid})",
            lambda: self.exit,
            lambda exit_info: exit_info is not None,
            within_real_s,
            describe=lambda _: f"alive: {process_tree.describe(self.live_pids)}",
            interrupt=self._owner.raise_if_lost,
        )
        assert exit_info is not None
        return exit_info

    def wait_main(self, within_real_s: float) -> None:
        """Wait until the main process has exited, although others may be left. Raises WaitTimeout."""
        wait_for(
            f"the main process of {self.name} (pid {self.pid}) to exit",
            lambda: self.exit is not None or not linux.is_running(self.pid),
            bool,
            within_real_s,
            interrupt=self._owner.raise_if_lost,
        )

    def _not_stopped(self) -> list[int]:
        """Return the processes of the tree that can still run their own code."""
        living = self.live_pids
        tracers = process_tree.tracers_of(living)
        if running := [pid for pid in living if pid not in tracers and not linux.is_stopped(pid)]:
            return running
        # A thread also looks stopped while it waits for its tracer, which may be about to resume it.
        if busy := [pid for pid in living if pid in tracers and "R" in linux.thread_states(pid)]:
            return busy
        # A child may have been forked during the scan. Stopped processes cannot fork, so a second scan finds
        # all such children.
        rescanned = [pid for pid in self.live_pids if pid not in tracers]
        return [pid for pid in rescanned if pid not in living or (tracers and not linux.is_stopped(pid))]

    def _signal_and_verify(self, number: int, what: str, *, stopped: bool) -> None:
        self.signal(number)

        def stragglers() -> list[int]:
            return self._not_stopped() if stopped else list(filter(linux.is_stopped, self.live_pids))

        wait_for(
            f"all of {self.name} (pid {self.pid}) to be {what}",
            stragglers,
            lambda pids: not pids,
            STATE_CHANGE_TIMEOUT_REAL_S,
            describe=lambda pids: f"not {what}: {process_tree.describe(pids)}",
            interrupt=self.raise_if_dead,
        )


def wait_until_reachable[T](
    process: Process, connect: Callable[[], T], not_yet: type[Exception] = OSError
) -> T:
    """Retry `connect` while it raises `not_yet`, until a new process responds. Return its result."""
    return wait_for(
        f"the {process.name} to respond",
        connect,
        bool,
        START_REAL_S,
        interrupt=process.raise_if_dead,
        tolerate=(not_yet,),
    )


def stop_processes(processes: Iterable[Process], within_real_s: float) -> None:
    """Kill processes and wait for them.

    Under coverage they get SIGTERM first, so that they can save their data. Parents come first, because a
    worker in a pool such as Celery's dies at once if it gets one SIGTERM from us and another from its parent.

    Raises:
        WaitTimeout: A process outlived SIGKILL by more than `within_real_s`.
    """
    processes = list(processes)
    if coverage_is_active():
        for process in processes:
            process.terminate_parents_first()
            process.wake()
        if not _have_exited(processes, within_real_s):
            for process in processes:
                process.terminate()
            _have_exited(processes, within_real_s)  # A process that ignores SIGTERM is killed below.
    for process in processes:
        process.kill()
    for process in processes:
        process.wait(within_real_s)


def _have_exited(processes: Iterable[Process], within_real_s: float) -> bool:
    try:
        for process in processes:
            process.wait(within_real_s)
    except WaitTimeout:
        return False
    return True
