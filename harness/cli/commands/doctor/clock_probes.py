"""Tries time dilation and clock skew on child processes.

Whether the kernel allows ptrace depends on how the two processes are related (see `clocks/yama.py`). So each
probe uses the same functions as a cluster, puts its child where a node would be, and reads the child's clock.
"""

import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from cutheal.execution.clock import SPEED_MAX
from cutheal.harness.machine.clocks import skew
from cutheal.harness.machine.clocks.dilation import REAL_TIME, ClusterTime, dilation_problem
from cutheal.harness.machine.kernel import linux, namespaces
from cutheal.harness.machine.waits.waiting import wait_for

TIMEOUT_S = 60.0
ONE_DAY_AHEAD = skew.ClockShift(ahead_ns=86_400 * 10**9)

_READ_CLOCK = "import sys, time; print(flush=True); sys.stdin.read(); print(time.time_ns())"
"""A program that prints an empty line once it runs, and the time of day once its input is closed."""

_RUN_ENTRY = """
import sys
from cutheal.harness.machine.launcher.child_setup import run_entry
try:
    run_entry("probe", sys.argv[1], sys.argv[2:])
except Exception as error:
    sys.exit(str(error))
"""

_READ_CLOCK_COMMAND = (sys.executable, "-I", "-S", "-c", _READ_CLOCK)


def time_dilation_problem() -> str | None:
    """Return why `speed=` does not work for commands or for Python functions, or None if it works."""
    if problem := dilation_problem():
        return problem
    cluster_time = ClusterTime.start(SPEED_MAX)
    for entry, argv in ((None, _READ_CLOCK_COMMAND), (f"{__name__}:read_clock", ())):
        wrapper, arguments = cluster_time.wrap(entry, argv)
        command = (
            arguments if wrapper is None else (sys.executable, "-P", "-c", _RUN_ENTRY, wrapper, *arguments)
        )
        with _started(command) as child:
            if problem := _clock_problem(child, cluster_time.realtime_ns()):
                return problem
    return None


def proxy_mode_skew_problem() -> str | None:
    """Return why `node.clock()` does not work in proxy mode, or None if it works."""

    def stop_and_patch(child: subprocess.Popen[str]) -> bool:
        child.send_signal(signal.SIGSTOP)
        try:
            wait_for("the probe to stop", lambda: linux.is_stopped(child.pid), bool, TIMEOUT_S)
            return skew.set_clock(child.pid, ONE_DAY_AHEAD)
        finally:
            child.send_signal(signal.SIGCONT)

    with _started(_READ_CLOCK_COMMAND) as child:
        return _skew_problem(
            child, lambda: wait_for("the clock of the probe", lambda: stop_and_patch(child), bool, TIMEOUT_S)
        )


def namespace_mode_skew_problem() -> str | None:
    """Return why `node.clock()` does not work in namespace mode, or None. This needs user namespaces."""
    with _started(_READ_CLOCK_COMMAND, namespaces.gain_capabilities) as child:
        return _skew_problem(child, lambda: REAL_TIME.skew(lambda: [child.pid], ONE_DAY_AHEAD))


def read_clock(_argv: Sequence[str]) -> None:
    """Do what `_READ_CLOCK` does, as the entry point of a Python node."""
    print(flush=True)  # noqa: T201
    sys.stdin.read()
    print(time.time_ns())  # noqa: T201


@contextmanager
def _started(
    command: Sequence[str], before_exec: Callable[[], None] | None = None
) -> Iterator[subprocess.Popen[str]]:
    """Start a program that reads the clock, and wait until it runs or has failed."""
    pipe = subprocess.PIPE
    with subprocess.Popen(
        command,
        stdin=pipe,
        stdout=pipe,
        stderr=pipe,
        text=True,
        preexec_fn=before_exec,  # noqa: PLW1509 - doctor has no other thread at this point
    ) as child:
        try:
            assert child.stdout is not None
            child.stdout.readline()
            yield child
        finally:
            child.kill()


def _skew_problem(child: subprocess.Popen[str], apply_skew: Callable[[], object]) -> str | None:
    earliest_ns = time.time_ns() + ONE_DAY_AHEAD.ahead_ns
    try:
        apply_skew()
    except skew.CannotSetClock as error:
        return str(error)
    return _clock_problem(child, earliest_ns)


def _clock_problem(child: subprocess.Popen[str], earliest_ns: int) -> str | None:
    """Return what is wrong if the child fails, or if its clock is behind the given time."""
    stdout, stderr = child.communicate(timeout=TIMEOUT_S)
    if child.returncode != 0:
        last_lines = stderr.strip().splitlines()[-1:]
        return last_lines[0] if last_lines else f"the probe exited with status {child.returncode}"
    return None if int(stdout) >= earliest_ns else "the clock of the probe did not change"
