"""The code that runs in a new child of the launcher, between the fork and the child's own program.

The child first ties its life to the launcher's. It then drops everything that it inherited except memory:
file descriptors, signal handlers and buffered output. It never returns to the launcher's code.
"""

import atexit
import faulthandler
import importlib
import io
import os
import pickle
import random
import signal
import struct
import sys
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NoReturn

from cutheal.harness.machine.kernel import linux, namespaces
from cutheal.harness.machine.launcher.fresh_interpreter import differ_at_start, exec_entry
from cutheal.harness.machine.launcher.host_entry import enter_host
from cutheal.harness.machine.launcher.launcher_protocol import ChildSpec
from cutheal.harness.machine.launcher.supervisor import Supervisor, execute, exit_like
from cutheal.harness.machine.processes import coverage_support
from cutheal.harness.machine.processes.users import popen_arguments
from cutheal.harness.machine.sockets.allowed_users import Admission
from cutheal.harness.machine.sockets.gate import Gate
from cutheal.output.stacks import dump_stacks_on

STARTED_REPORT = struct.Struct("!QQQ")
"""What a child reports once it is set up: its request number, its pid, and the pid of its tree's root."""

_ENVIRONMENT_AT_START = dict(os.environ)


def run_forked(spec: ChildSpec, log_fd: int) -> NoReturn:
    """Run the requested program in this new fork of the launcher, and exit with its status."""

    def detach_from_launcher() -> None:
        _restore_signals()
        os.dup2(log_fd, 1)
        os.dup2(log_fd, 2)
        _set_streams()
        _close_inherited(keep={spec.started_fd, spec.signal_pipe_fd})
        random.seed()

    os._exit(_exit_status_of(partial(_set_up_and_run, spec, detach_from_launcher)))


def main() -> NoReturn:
    """Run the program that the pickled `ChildSpec` on stdin describes.

    The launcher starts this module in a new interpreter when forking is unsafe. stdout and stderr already
    point to the log.
    """
    spec: ChildSpec = pickle.load(sys.stdin.buffer)

    def match_forked_state() -> None:
        for descriptor in filter(None, (spec.started_fd, spec.signal_pipe_fd)):
            os.set_inheritable(descriptor, False)
        sys.path[:] = dict.fromkeys([*spec.start.sys_path, *sys.path])

    _run_in_new_interpreter(partial(_set_up_and_run, spec, match_forked_state))


def continue_after_exec(name: str, entry: str, argv: Sequence[str]) -> NoReturn:
    """Run an entry point in the interpreter that `exec_entry` has started. The process is already set up."""
    linux.set_process_name(name)
    _run_in_new_interpreter(partial(run_entry, name, entry, argv))


def _run_in_new_interpreter(body: Callable[[], int]) -> NoReturn:
    _set_streams()
    if coverage_support.coverage_is_active():
        coverage_support.exit_cleanly_on_sigterm()
    status = _exit_status_of(body)
    atexit._run_exitfuncs()  # noqa: SLF001 - a normal exit would also wait for threads, which may never end
    os._exit(status)


def run_entry(name: str, entry: str, argv: Sequence[str]) -> int:
    """Call "module:function" with `list(argv)` as if it were a main program, and return its exit status."""
    faulthandler.enable()
    dump_stacks_on(signal.SIGUSR1)
    sys.argv = [name, *argv]
    try:
        return _status_from_code(_resolve_function(entry)(list(argv)))
    except SystemExit as stop:
        return _status_from_code(stop.code)


def _resolve_function(entry: str) -> Callable[..., object]:
    module, _, name = entry.partition(":")
    if not name:
        raise ValueError(f"entry {entry!r} is not of the form module:function")
    found: Callable[..., object] = getattr(importlib.import_module(module), name)
    return found


def _set_up_and_run(spec: ChildSpec, prepare: Callable[[], None]) -> int:
    """Set up this process, run its program, and return the exit status.

    The start is reported only when the setup is complete. From then on a test may pause the process, and it
    must no longer hold the launcher's socket at that point.
    """
    _bind_to_launcher(spec)
    prepare()
    Gate.admission = Admission(spec.start.allowed_users, lambda: [spec.launcher_pid], spec.start.directory)
    if not spec.launch.inherit_env:
        os.environ.clear()
    os.environ.update(spec.launch.env)
    linux.become_root_of_tree(spec.start.directory)
    if spec.launch.namespaces is not None:
        init = enter_host(spec.launch.namespaces, partial(_report_started, spec))
        os.close(spec.started_fd)
        _run_setup_hook(spec)
        _set_cwd_and_name(spec)
        init.exit(_supervise(spec, init.report_started))
    if spec.launch.mount_setup:
        namespaces.gain_capabilities()
        namespaces.unshare_mounts()
        _run_setup_hook(spec)
    _set_cwd_and_name(spec)
    if spec.signal_pipe_fd is not None:
        exit_like(_supervise(spec, lambda pid: _report_started(spec, pid, os.getpid())))
    if spec.launch.mount_setup:
        namespaces.drop_capabilities()
    _report_started(spec, os.getpid(), os.getpid())
    return _run_entry(spec)


def _exit_status_of(body: Callable[[], int]) -> int:
    """Run `body`, log any exception, flush the output, and return an exit status."""
    status = 1
    try:
        status = body()
    except BaseException:  # noqa: BLE001 - nothing may unwind into the launcher's code
        sys.excepthook(*sys.exc_info())
    finally:
        for stream in (sys.stdout, sys.stderr):
            with suppress(OSError):  # The disk may be full.
                stream.flush()
    return status


def _run_setup_hook(spec: ChildSpec) -> None:
    """Run the hook that needs this process's private mount namespace, such as mounting the node's disk."""
    if spec.launch.mount_setup:
        function, *arguments = spec.launch.mount_setup
        destinations = spec.launch.destinations
        _resolve_function(function)(*arguments, **({"destinations": destinations} if destinations else {}))


def _set_cwd_and_name(spec: ChildSpec) -> None:
    if spec.launch.cwd is not None:
        os.chdir(spec.launch.cwd)
    linux.set_process_name(spec.launch.name)


def _supervise(spec: ChildSpec, report_started: Callable[[int], None]) -> int:
    """Start the program under a supervisor, and return the program's wait status."""
    launch = spec.launch
    assert spec.signal_pipe_fd is not None, "a supervised launch has a signal pipe"
    linux.set_process_name(f"supervisor {launch.name}")
    # The lookup of groups connects to nscd while it holds the GIL, which the thread of the watch would need.
    credentials = popen_arguments(launch.user) if launch.user and not launch.entry else {}
    if launch.destinations and not launch.mount_setup:  # A process can have only one seccomp listener.
        from cutheal.harness.machine.sockets import destination_watch  # noqa: PLC0415 - few commands need it

        destination_watch.watch_descendants(launch.destinations, launch.argv)
    start = (
        partial(_fork_entry, spec)
        if launch.entry
        else partial(execute, launch.argv, launch.user, credentials)
    )
    supervisor = Supervisor(start, spec.signal_pipe_fd, may_leave_daemon=launch.is_service)
    report_started(supervisor.pid)
    return supervisor.run()


def _fork_entry(spec: ChildSpec) -> int:
    """Run the entry point in a child, because PID 1 of a namespace ignores unhandled signals."""
    pid = os.fork()
    if pid:
        return pid

    def body() -> int:
        linux.arm_parent_death()
        _restore_signals()
        namespaces.drop_capabilities()
        _close_inherited(keep=())
        linux.set_process_name(spec.launch.name)
        return _run_entry(spec)

    os._exit(_exit_status_of(body))


def _run_entry(spec: ChildSpec) -> int:
    assert spec.launch.entry is not None, "a command has a supervisor"
    if differ_at_start(os.environ, _ENVIRONMENT_AT_START):
        exec_entry(spec.launch)
    return run_entry(spec.launch.name, spec.launch.entry, spec.launch.argv)


def _bind_to_launcher(spec: ChildSpec) -> None:
    """Arrange to die with the launcher. A supervisor is woken instead, to kill its tree first."""
    linux.arm_parent_death(signal.SIGKILL if spec.signal_pipe_fd is None else signal.SIGCONT)
    if os.getppid() != spec.launcher_pid:
        os._exit(1)


def _report_started(spec: ChildSpec, pid: int, root_pid: int) -> None:
    os.write(spec.started_fd, STARTED_REPORT.pack(spec.number, pid, root_pid))
    os.close(spec.started_fd)


def _restore_signals() -> None:
    signal.set_wakeup_fd(-1)
    for number in (signal.SIGCHLD, signal.SIGCONT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.default_int_handler)


def _set_streams() -> None:
    """Read from /dev/null and flush every line, because logs are read while the process runs and after a
    kill.
    """
    null = os.open(os.devnull, os.O_RDONLY)
    os.dup2(null, 0)
    os.close(null)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(line_buffering=True, errors="backslashreplace")


def _close_inherited(keep: Collection[int | None]) -> None:
    for entry in list(Path("/dev/fd").iterdir()):
        if int(entry.name) > 2 and int(entry.name) not in keep:
            with suppress(OSError):  # The descriptor of the listing itself is already closed.
                os.close(int(entry.name))


def _status_from_code(code: object) -> int:
    """Convert a return value or SystemExit code to an exit status, as the interpreter does."""
    if code is None:
        return 0
    if isinstance(code, int):
        return code & 0xFF
    print(code, file=sys.stderr)  # noqa: T201 - as sys.exit("message") does
    return 1


if __name__ == "__main__":
    main()
