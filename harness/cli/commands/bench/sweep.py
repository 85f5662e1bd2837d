"""Measures what `pytest --cutheal-sweep` costs, on generated projects that use Django or redis-py.

A Redis command on loopback is about the cheapest request that a test can make, so the proxy's share is larger
here than with a database or an HTTP API.
"""

import json
import resource
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any, NamedTuple

from cutheal.execution.clock import monotonic
from cutheal.harness.cli.commands.bench import sweep_application
from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun, Goal, SamplePair
from cutheal.harness.cli.commands.bench.plugin_overhead import plain_environment, write_minimal_config
from cutheal.harness.cli.commands.output import ExitCode, print_diagnostic
from cutheal.harness.cluster.waiting.waits import ConditionNotMet
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.platforms import why_linux_is_needed
from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import START_REAL_S, wait_for
from cutheal.output.excerpt import pluralize

APPLICATION_TESTS = (100, 1000)
TESTS = 200
REQUESTS_PER_TEST = 50
CALL_SITES = 40
SMALL_VALUE_BYTES, LARGE_VALUE_BYTES = 100, 100_000
TIMEOUT_REAL_S = 600.0
ONE_CALL_SITE = "--cutheal-sweep-only=save_00"

_STORE = """\
import redis, redis.backoff, redis.retry

client = redis.Redis("127.0.0.1", {port}, retry=redis.retry.Retry(redis.backoff.NoBackoff(), 1))
value = bytes({value_bytes})
"""
_CALL_SITE = "\ndef save_{site:02}():\n    client.set('key', value)\n"
_TEST = "\ndef test_{number}():\n    for _ in range({requests}):\n        store.save_{site:02}()\n"
_CONFTEST = """\
import atexit, json, pathlib, re, time
import pytest

usage = {"tests_cpu_s": 0}

@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol():
    start_s = time.process_time()
    result = yield
    usage["tests_cpu_s"] += time.process_time() - start_s
    return result

@atexit.register
def write_usage():  # In a sweep, the supervising process exits last.
    usage["peak_kib"] = int(re.search(r"VmHWM:\\s*(\\d+)", pathlib.Path("/proc/self/status").read_text())[1])
    pathlib.Path("usage.json").write_text(json.dumps(usage))
"""


class _Usage(NamedTuple):
    """What one pytest command took. `cpu_s` includes its workers, and the last two fields do not."""

    real_s: float
    cpu_s: float
    tests_cpu_s: float
    peak_kib: int


class _Sweep(NamedTuple):
    usage: _Usage
    reference_real_s: float
    runs: int


def sweep(run: BenchRun) -> None:
    """Measure whole sweeps of a web application, and the costs of the proxy."""
    if problem := why_linux_is_needed("the sweep"):
        print_diagnostic(f"bench sweep is skipped: {problem}")
        return
    _measure_application(run)
    _measure_proxy(run)


def _measure_application(run: BenchRun) -> None:
    if find_spec("django") is None:
        print_diagnostic("bench sweep skips its web application: it needs `pip install django`")
        return
    for tests in (run.sizes.tests,) if run.sizes.tests else APPLICATION_TESTS:
        project = _write_application(run.directory, tests)
        name = f"whole sweep of a Django application, {pluralize(tests, 'test')} / plain pytest"
        run.compare_all([BenchCase(name, "s", Goal.ratio_at_most(2))], partial(_take_whole_pair, project))


def _measure_proxy(run: BenchRun) -> None:
    """Measure the reference run, the supervisor's memory, and the CPU time of each later run."""
    if shutil.which("redis-server") is None or find_spec("redis") is None:
        print_diagnostic("bench sweep skips the proxy: it needs redis-server and `pip install redis`")
        return
    tests = run.sizes.tests or TESTS
    requests = f"{tests * REQUESTS_PER_TEST:,} requests"
    with _running_redis() as port:
        write = partial(_write_project, run.directory, port)
        small = write("small", tests, REQUESTS_PER_TEST, SMALL_VALUE_BYTES)
        large = write("large", tests, REQUESTS_PER_TEST, LARGE_VALUE_BYTES)
        short = write("short", CALL_SITES, 1, SMALL_VALUE_BYTES)
        cases = [
            BenchCase(f"reference run, {requests} / plain pytest", "s", Goal.ratio_at_most(1.5)),
            BenchCase("the whole command, with faults at one call site / plain pytest", "s"),
            BenchCase("CPU time of that command / of plain pytest", "s"),
            BenchCase("peak memory, values of 100 kB / of 100 bytes", "MiB", Goal.ratio_at_most(1.1)),
        ]
        run.compare_all(cases, partial(_take_reference_pairs, small, large))
        goal = Goal.overhead_at_most(100, "at most 100 ms more")
        case = BenchCase("CPU time of a fault run or control run / of the plain test", "ms", goal)
        run.compare_all([case], partial(_take_run_pair, short))


def _take_whole_pair(project: Path) -> list[SamplePair]:
    return [(_run_sweep(project).usage.real_s, _run_pytest(project).real_s)]


def _take_reference_pairs(small: Path, large: Path) -> list[SamplePair]:
    with_small, plain = _run_sweep(small, ONE_CALL_SITE), _run_pytest(small)
    with_large = _run_sweep(large, ONE_CALL_SITE)
    return [
        (with_small.reference_real_s, plain.real_s),
        (with_small.usage.real_s, plain.real_s),
        (with_small.usage.cpu_s, plain.cpu_s),
        (with_large.usage.peak_kib / 1024, with_small.usage.peak_kib / 1024),
    ]


def _take_run_pair(project: Path) -> list[SamplePair]:
    """Two sweeps with the same reference run differ only by their later runs."""
    whole, shortest, plain = _run_sweep(project), _run_sweep(project, ONE_CALL_SITE), _run_pytest(project)
    run_cpu_s = (whole.usage.cpu_s - shortest.usage.cpu_s) / (whole.runs - shortest.runs)
    return [(run_cpu_s * 1000, plain.tests_cpu_s / CALL_SITES * 1000)]


def _write_application(parent: Path, tests: int) -> Path:
    project = parent / f"sweep-application-{tests}"
    project.mkdir()
    write_minimal_config(project)
    sweep_application.write_application(project, tests)
    (project / "conftest.py").write_text(_CONFTEST + sweep_application.CONFTEST)
    _run_pytest(project, "-k", "test_0")  # This fills the bytecode caches.
    return project


def _write_project(parent: Path, port: int, name: str, tests: int, requests: int, value_bytes: int) -> Path:
    project = parent / f"sweep-{name}"
    project.mkdir()
    write_minimal_config(project)
    call_sites = "".join(_CALL_SITE.format(site=site) for site in range(CALL_SITES))
    (project / "store.py").write_text(_STORE.format(port=port, value_bytes=value_bytes) + call_sites)
    bodies = (
        _TEST.format(number=number, requests=requests, site=number % CALL_SITES) for number in range(tests)
    )
    (project / "test_store.py").write_text("import store\n" + "".join(bodies))
    (project / "conftest.py").write_text(_CONFTEST)
    _run_pytest(project, "-k", "test_0")  # This fills the bytecode caches.
    return project


def _run_sweep(project: Path, *arguments: str) -> _Sweep:
    usage = _run_pytest(project, "--cutheal-sweep", "--cutheal-sweep-json=sweep.json", *arguments)
    result = json.loads((project / "sweep.json").read_text())
    return _Sweep(usage, result["reference_real_s"], result["fault_runs"] + result["control_runs"])


def _has_only_gaps(project: Path, exit_code: int) -> bool:
    """The generated tests store the same value again and again, so their writes cannot be checked."""
    report = project / "sweep.json"
    is_reported = exit_code == ExitCode.INCONCLUSIVE and report.exists()
    return is_reported and json.loads(report.read_text())["fault_runs"] > 0


def _run_pytest(project: Path, *arguments: str) -> _Usage:
    started_at, cpu_before_s = monotonic(), _children_cpu_s()
    process = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", *arguments],
        cwd=project,
        env=plain_environment(),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_REAL_S,
        check=False,
    )
    real_s, cpu_s = monotonic() - started_at, _children_cpu_s() - cpu_before_s
    if process.returncode and not _has_only_gaps(project, process.returncode):
        raise ConditionNotMet(f"pytest exited with {process.returncode}:\n{process.stdout}{process.stderr}")
    return _Usage(real_s, cpu_s, **json.loads((project / "usage.json").read_text()))


def _children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


@contextmanager
def _running_redis() -> Iterator[int]:
    with Reservations() as ports:
        host, _, port = ports.reserve(1)[0].rpartition(":")
        command = ["redis-server", "--bind", host, "--port", port, "--save", ""]
        options: dict[str, Any] = {"stdout": subprocess.DEVNULL, "preexec_fn": linux.arm_parent_death}
        with subprocess.Popen(command, **options) as server:
            try:
                connect = partial(socket.create_connection, (host, int(port)))
                wait_for("Redis listens", connect, bool, START_REAL_S, tolerate=(OSError,)).close()
                yield int(port)
            finally:
                server.kill()
