"""Runs one test many times, each time in a new instance of the deterministic kernel.

A run that fails there fails again with the same request and seed. The host and the guest communicate through
files in a shared directory, and this module is also the program that the guest runs.
"""

import os
import sys
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from itertools import islice
from math import inf
from pathlib import Path
from secrets import token_hex
from typing import Self
from zlib import crc32

from msgspec import DecodeError, Struct, convert, field, json, to_builtins

from cutheal.execution.clock import monotonic
from cutheal.files import bundle_files
from cutheal.files.text_files import UnreadableFile, read_json_text
from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.machine.deterministic.kernel import (
    INSIDE,
    Job,
    find_kernel,
    required_directories,
    run,
    stable_environment,
)
from cutheal.harness.machine.processes.run_directories import temporary_directory
from cutheal.harness.search.pytest_runner import CannotRun, PytestRunner
from cutheal.harness.search.replay_case import ReplayCase
from cutheal.harness.search.replay_secrets import ReplaySecrets
from cutheal.harness.search.run_protocol import DEFAULT_BUNDLES_DIR, RunReport

TASK_FILE = "task.json"
REPORT_FILE = "run.json"
ERROR_FILE = "mistake"
OUTPUT_FILE = "output"

BUNDLES_LINK = "bundles"
"""A symlink to the directory for bundles. The guest sees a fixed path, because even the length of a string
can change a run."""

RECORDED_TASK_FILE = "exact.json"
"""The file in a failed run's bundle that records the task and the resulting `ReplayCase`."""

ERROR_TAIL_LINES = 5


class GuestTask(Struct, frozen=True, kw_only=True):
    """The description of one run that the host passes to the guest."""

    arguments: tuple[str, ...]
    seed: int
    request: RunRequest = field(name="order")


def recorded_task(bundle: Path, case: ReplayCase) -> GuestTask | None:
    """Return the task of a bundle's run, or None if none was recorded or the user has edited the case.

    A replay has to send the identical request. An equivalent one has a different memory layout, which has
    been seen to change a run under heavy load.
    """
    try:
        stored = json.decode(read_json_text(bundle / RECORDED_TASK_FILE))
        task, recorded_case = convert(ReplaySecrets(bundle).restore(stored), tuple[GuestTask, ReplayCase])
    except UnreadableFile, DecodeError:
        return None
    inputs = ("arguments", "blocks", "client_seed", "age")
    is_unchanged = all(getattr(recorded_case, name) == getattr(case, name) for name in inputs)
    return task if is_unchanged else None


class DeterministicRunner:
    """A context manager with the interface of `PytestRunner` that boots a kernel for each run.

    Example:
        with DeterministicRunner(["test_store.py::test_writes"], Path.cwd(), workers=2) as runner:
            for run in runner.run_all(RunRequest(seed=seed) for seed in range(20)):
                print(run.outcome)

    Args:
        arguments: The pytest arguments, which must select exactly one test.
        directory: The working directory of pytest.
        workers: The number of kernels that run at a time. Each keeps one CPU busy.
        seed: The kernel's random seed. By default, it is derived from each request.
        bundles_dir: The directory for the bundles of failed runs. By default, it is in pytest's cache.

    """

    def __init__(
        self,
        arguments: Sequence[str],
        directory: Path,
        *,
        workers: int,
        seed: int | None = None,
        bundles_dir: Path | None = None,
    ) -> None:
        self._arguments = tuple(arguments)
        self._directory = directory
        self._workers = workers
        self._seed = seed
        self._bundles_dir = bundles_dir or directory / DEFAULT_BUNDLES_DIR
        self._is_closed = False

    def __enter__(self) -> Self:
        """Prepare to run, or raise `NoKernel` if the kernel is not installed."""
        find_kernel()
        self._bundles_dir.mkdir(parents=True, exist_ok=True)
        self._executor = ThreadPoolExecutor(self._workers)
        return self

    def __exit__(self, *_exc_info: object) -> None:
        self._is_closed = True
        self._executor.shutdown(cancel_futures=True)

    def run_all(self, requests: Iterable[RunRequest], deadline: float = inf) -> Iterator[RunReport]:
        """Run the test once for each request, and yield the reports as the runs finish, until a deadline."""
        pending = iter(requests)
        in_progress: set[Future[RunReport]] = set()
        while True:
            for request in islice(pending, self._workers - len(in_progress)):
                in_progress.add(self._executor.submit(self._run, request))
            if not in_progress:
                return
            timeout_real_s = None if deadline == inf else max(0.0, deadline - monotonic())
            finished, in_progress = wait(in_progress, timeout_real_s, FIRST_COMPLETED)
            if not finished:
                return
            yield from (future.result() for future in finished)

    def _run(self, request: RunRequest) -> RunReport:
        seed = crc32(json.encode(request)) if self._seed is None else self._seed
        task = GuestTask(arguments=self._arguments, seed=seed, request=request)
        with temporary_directory("exact") as shared_dir:
            (shared_dir / TASK_FILE).write_bytes(json.encode(task))
            unique_name = f"exact-{seed}-{token_hex(4)}"  # A later search must not overwrite it.
            (shared_dir / BUNDLES_LINK).symlink_to(self._bundles_dir.absolute() / unique_name)
            job = Job(
                argv=(sys.executable, "-P", "-m", __name__),
                cwd=str(self._directory.absolute()),
                environment=stable_environment(),
                shared=(str(self._bundles_dir.absolute()),),
                needed=required_directories(self._directory),
            )
            with (shared_dir / OUTPUT_FILE).open("wb") as output:
                run(job, seed, shared_dir, output, is_wanted=lambda: not self._is_closed)
            report = _read_report(shared_dir)
            if report.bundle:
                _record_task(Path(report.bundle), task)
            return report


def _record_task(bundle: Path, task: GuestTask) -> None:
    secrets = ReplaySecrets(bundle)
    stored = json.encode((secrets.hide(to_builtins(task)), ReplayCase.read(bundle).hidden(secrets)))
    secrets.save()
    bundle_files.write_text(bundle, RECORDED_TASK_FILE, stored.decode())


def _read_report(shared_dir: Path) -> RunReport:
    """Return the guest's report, or raise `CannotRun` with its error or the end of its output."""
    if (shared_dir / REPORT_FILE).exists():
        return json.decode((shared_dir / REPORT_FILE).read_bytes(), type=RunReport)
    path = shared_dir / ERROR_FILE
    if not path.exists():
        path = shared_dir / OUTPUT_FILE
    lines = path.read_text(errors="replace").splitlines()[-ERROR_TAIL_LINES:]
    raise CannotRun("\n".join(lines) or "the deterministic kernel exited before the test finished")


def _run_in_guest(shared_dir: Path) -> None:
    """Run the task in the shared directory, and write its report or its error there."""
    task = json.decode((shared_dir / TASK_FILE).read_bytes(), type=GuestTask)
    arguments = (*task.arguments, f"--cutheal-deterministic={task.seed}")
    try:
        with PytestRunner(arguments, Path.cwd(), workers=1, bundles_dir=shared_dir / BUNDLES_LINK) as runner:
            [report] = runner.run_all([task.request])
        (shared_dir / REPORT_FILE).write_bytes(json.encode(report))
    except CannotRun as error:
        (shared_dir / ERROR_FILE).write_text(str(error))


if __name__ == "__main__":
    _run_in_guest(Path(os.environ[INSIDE]))
