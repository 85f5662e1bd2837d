"""Runs one test many times, in parallel, in the forked workers of a single pytest process.

Starting pytest takes a second of CPU time and starting a cluster takes a tenth of that, so pytest is started
only once. The workers are implemented by the plugin `cutheal.fixtures.search.replays`.
"""

import os
import re
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from math import inf
from multiprocessing.connection import Client, Connection, Listener, wait
from pathlib import Path
from typing import IO, Self

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.machine.cpus.cpu_quota import usable_cores
from cutheal.harness.machine.cpus.stall_canary import Canary
from cutheal.harness.machine.sockets.socket_paths import short_socket_path
from cutheal.harness.search import run_protocol
from cutheal.harness.search.run_protocol import RunReport
from cutheal.harness.search.run_throttle import RunThrottle
from cutheal.outcomes.errors import CuthealError
from cutheal.output.masking import learn_environment

SHUTDOWN_GRACE_REAL_S = 3.0
"""How long pytest gets to exit before it receives SIGTERM, and again before it receives SIGKILL."""

THROTTLE_POLL_REAL_S = 1.0
"""A run can take a minute, so the throttle is also consulted while runs are in progress."""

WORKER_PLUGIN = "cutheal.fixtures.search.replays"

NO_REPORT_ARGUMENTS = ("-p", "no:cutheal-cutheal.fixtures.reporting.failures", "--tb=no")
"""The pytest arguments that disable failure reports, each of which takes as long as starting a cluster."""

_ERROR_PATTERNS = (re.compile(r"^\S+: error: "), re.compile("^ERROR: "), re.compile("^ERROR"))
"""The forms in which pytest prints an error, from the most specific to the least."""


class CannotRun(CuthealError):
    """pytest exited without running the test, for example because the test does not exist."""


def start_pytest(
    arguments: Sequence[str], directory: Path, environment: Mapping[str, str], output: IO[str]
) -> subprocess.Popen[bytes]:
    """Start pytest in a new process."""
    return subprocess.Popen(
        [sys.executable, "-m", "pytest", *arguments],
        cwd=directory,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=output,
        stderr=subprocess.STDOUT,
    )


class PytestRunner:
    """A context manager for a pytest process that runs one test on request.

    Example:
        with PytestRunner(["test_store.py::test_writes"], Path.cwd(), workers=4) as runner:
            for run in runner.run_all(RunRequest(seed=seed) for seed in range(20)):
                print(run.outcome)

    Args:
        arguments: The pytest arguments, which must select exactly one test.
        directory: The working directory of pytest.
        workers: The number of worker processes.
        write_bundles: Whether a failed run leaves a bundle with its report and logs.
        bundles_dir: The directory for the bundles. By default, they go where the project keeps them.
        throttle: Limits the number of parallel runs, like `RunThrottle`. By default, all workers are used.
        start_by: The `monotonic()` time by which pytest must have collected the test.

    """

    def __init__(
        self,
        arguments: Sequence[str],
        directory: Path,
        *,
        workers: int,
        write_bundles: bool = True,
        bundles_dir: Path | None = None,
        throttle: Callable[[Sequence[RunReport]], int] | None = None,
        start_by: float = inf,
    ) -> None:
        learn_environment()  # The commands quote pytest's errors and the test's failing statement.
        self.workers = workers
        self._start_by = start_by
        self._directory = directory
        self._throttle = throttle
        self._bundles_dir = bundles_dir
        # The workers share one stdout, so pytest must not capture at the level of file descriptors.
        self._arguments = [*arguments, "-p", WORKER_PLUGIN, "--numprocesses=0", "--capture=sys"]
        if not write_bundles:
            self._arguments += NO_REPORT_ARGUMENTS
        self._connections: list[Connection] = []
        """The first idle worker in this list gets the next run, because it may already have a cluster."""
        self._busy: set[Connection] = set()
        """The workers that owe a report, including those whose run the caller has abandoned."""
        self._exited = threading.Event()

    def __enter__(self) -> Self:
        """Start pytest and wait until all workers have connected, or raise `CannotRun`."""
        if not self._directory.is_dir():
            raise CannotRun(
                f"cannot start pytest in {self._directory}, because that directory does not exist; "
                "run this command from the directory in which the test was run"
            )
        self._output = tempfile.TemporaryFile("w+", errors="replace")
        # The socket is removed as soon as the workers have connected, so a later kill leaves nothing behind.
        # Its file name is unique because an earlier runner may still connect to the same shortened directory.
        with (
            tempfile.TemporaryDirectory(prefix="cutheal-runner-") as socket_dir,
            short_socket_path(Path(socket_dir, Path(socket_dir).name)) as address,
            Listener(address, "AF_UNIX") as listener,
        ):
            environment = self._worker_environment(address)
            self._pytest = start_pytest(self._arguments, self._directory, environment, self._output)
            threading.Thread(
                target=self._await_exit, args=(address,), name="cutheal-runs", daemon=True
            ).start()
            self._accept_workers(listener)
        if self._exited.is_set():
            is_late = monotonic() >= self._start_by
            error_line = (
                "collecting it did not finish within the time limit" if is_late else self._error_line()
            )
            self.__exit__()
            raise CannotRun(f"pytest cannot run the test: {error_line}")
        return self

    def __exit__(self, *_exc_info: object) -> None:
        for connection in self._connections:
            connection.close()
        for send_signal in (self._pytest.terminate, self._pytest.kill):
            if self._exited.wait(SHUTDOWN_GRACE_REAL_S):
                break
            send_signal()
        self._exited.wait()
        self._output.close()

    def run_all(self, requests: Iterable[RunRequest], deadline: float = inf) -> Iterator[RunReport]:
        """Run the test once for each request, in parallel, and yield the reports as the runs finish.

        If the caller stops iterating or the `monotonic()` deadline passes, the runs in progress continue,
        but their reports are discarded.

        Raises:
            CannotRun: pytest exited during a run.

        """
        pending = iter(requests)
        in_progress: set[Connection] = set()
        finished: list[RunReport] = []
        while True:
            limit = self._throttle(finished) if self._throttle else self.workers
            capacity = max(0, limit - len(in_progress))
            idle = [connection for connection in self._connections if connection not in self._busy]
            for connection, request in zip(idle[:capacity], pending, strict=False):
                run_protocol.send(connection, request)
                in_progress.add(connection)
            if idle and not in_progress:  # A worker was available, so no request is left.
                return
            self._busy |= in_progress
            reports = self._receive_reports(self._timeout_real_s(deadline))
            finished = [report for connection, report in reports.items() if connection in in_progress]
            in_progress -= reports.keys()
            if not finished and monotonic() >= deadline:
                return
            yield from finished

    def _accept_workers(self, listener: Listener) -> None:
        timer = threading.Timer(self._start_by - monotonic(), self._pytest.kill)
        if self._start_by < inf:
            timer.start()
        try:
            while len(self._connections) < self.workers and not self._exited.is_set():
                self._connections.append(listener.accept())
        finally:
            timer.cancel()

    def _worker_environment(self, address: str) -> dict[str, str]:
        return os.environ | {
            run_protocol.SOCKET_VARIABLE: address,
            run_protocol.WORKERS_VARIABLE: str(self.workers),
            run_protocol.BUNDLES_VARIABLE: str(self._bundles_dir.absolute()) if self._bundles_dir else "",
        }

    def _timeout_real_s(self, deadline: float) -> float | None:
        remaining_real_s = max(0.0, deadline - monotonic())
        if self._throttle:
            return min(remaining_real_s, THROTTLE_POLL_REAL_S)
        return None if deadline == inf else remaining_real_s

    def _receive_reports(self, timeout_real_s: float | None) -> dict[Connection, RunReport]:
        """Wait for at least one report or the timeout, and mark the workers that responded as idle."""
        reports = {}
        for connection in self._busy.intersection(wait(self._busy, timeout_real_s)):
            report = run_protocol.receive(connection, RunReport)
            if report is None:
                self._exited.wait(SHUTDOWN_GRACE_REAL_S)  # pytest prints its error just before it exits.
                raise CannotRun(f"pytest exited while it was running the test: {self._error_line()}")
            self._busy.remove(connection)
            reports[connection] = report
        return reports

    def _error_line(self) -> str:
        """Return the line of pytest's output that states an error, or else its last line."""
        self._output.seek(0)
        lines = [line for line in self._output.read().split("\n") if line.strip()]
        for pattern in _ERROR_PATTERNS:
            for line in lines:
                if pattern.search(line):
                    return line
        return lines[-1] if lines else "it printed no output"

    def _await_exit(self, address: str) -> None:
        """Wait for pytest to exit, and then unblock `accept`, which may still be waiting for workers."""
        self._pytest.wait(None)
        self._exited.set()
        with suppress(OSError):
            Client(address, "AF_UNIX").close()


@contextmanager
def throttled_runner(
    arguments: Sequence[str],
    directory: Path,
    workers: int | None,
    max_per_core: int,
    bundles_dir: Path | None = None,
    start_by: float = inf,
) -> Iterator[PytestRunner]:
    """Yield a runner with a fixed number of workers or, if that is None, with as many as the load allows."""
    with ExitStack() as stack:
        throttle = None
        if not workers:
            workers = max_per_core * usable_cores()
            canary = stack.enter_context(Canary())
            throttle = RunThrottle(workers, canary.stalled_s_since)
        runner = PytestRunner(
            arguments,
            directory,
            workers=workers,
            bundles_dir=bundles_dir,
            throttle=throttle,
            start_by=start_by,
        )
        yield stack.enter_context(runner)
