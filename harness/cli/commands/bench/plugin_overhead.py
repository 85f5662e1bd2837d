"""Measures what the installed plugin costs a project that does not use it, and one that does."""

import os
import resource
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from importlib import metadata
from pathlib import Path

from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun, Goal, SamplePair, duration_ms
from cutheal.harness.cluster.waiting.waits import ConditionNotMet

TESTS = 100
REQUIRED_PLUGINS = ("cutheal", "pytest-xdist")
"""Every environment with cutheal has these. Other plugins would make the baseline slower than it must be."""
TIMEOUT_REAL_S = 300.0
NO_TESTS_COLLECTED = 5


def plugin_overhead(run: BenchRun) -> None:
    """Compare the CPU time of pytest with that of `pytest -p no:cutheal`.

    Without `-q`, pytest parses the package metadata of each plugin twice, to list it in the header.
    """
    for count, arguments in ((0, ()), (0, ("-q",)), (run.sizes.tests or TESTS, ())):
        project = run.directory / f"project-{count}"
        project.mkdir(exist_ok=True)
        write_minimal_config(project)
        if count:
            tests = (f"def test_{number}(): pass\n" for number in range(count))
            (project / "test_plain.py").write_text("".join(tests))
        with _running_pytest(project, arguments) as process:
            _cpu_ms(process)  # fills the bytecode caches
        name = f"{' '.join(('pytest', *arguments))}, {count} plain tests: CPU time / -p no:cutheal"
        case = BenchCase(name, "ms", Goal.ratio_at_most(1.05))
        run.compare_all([case], partial(_take_pair, project, arguments))
    _compare_first_test(run)


def _compare_first_test(run: BenchRun) -> None:
    """Compare the wall-clock time of pytest for one empty test with a cluster, and for one without."""
    project = run.directory / "first-test"
    project.mkdir()
    write_minimal_config(project)
    (project / "test_cluster.py").write_text("def test_nothing(cluster): pass\n")
    (project / "test_plain.py").write_text("def test_nothing(): pass\n")
    with_cluster = ["test_cluster.py", f"--cutheal-links={run.session.options.links}"]

    def wall_clock_ms(arguments: Sequence[str]) -> float:
        with _running_pytest(project, arguments, on_one_cpu=False) as process:
            return duration_ms(partial(_await_success, process))

    wall_clock_ms(with_cluster)  # fills the bytecode caches
    case = BenchCase("pytest, 1 empty cluster test: time / 1 plain test", "ms", Goal.ratio_at_most(2))
    run.compare_inputs(case, wall_clock_ms, with_cluster, ["test_plain.py"])


def write_minimal_config(project: Path) -> None:
    """Write a pytest.ini that disables all plugins except the required ones."""
    (project / "pytest.ini").write_text(f"[pytest]\naddopts = {' '.join(_disable_other_plugins())}\n")


def plain_environment() -> dict[str, str]:
    """Return this environment without the variables that would change how pytest starts."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    return environment


def _disable_other_plugins() -> Iterator[str]:
    for entry_point in metadata.entry_points(group="pytest11"):
        if entry_point.dist is None or entry_point.dist.name not in REQUIRED_PLUGINS:
            yield f"-pno:{entry_point.name}"


def _take_pair(project: Path, arguments: Sequence[str]) -> list[SamplePair]:
    """Run both concurrently on one CPU, so that other load and the CPU's frequency affect them equally."""
    with (
        _running_pytest(project, arguments) as measured,
        _running_pytest(project, [*arguments, "-pno:cutheal"]) as baseline,
    ):
        return [(_cpu_ms(measured), _cpu_ms(baseline))]


@contextmanager
def _running_pytest(
    project: Path, arguments: Sequence[str], *, on_one_cpu: bool = True
) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(
        [sys.executable, "-m", "pytest", *arguments],
        cwd=project,
        env=plain_environment(),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            if on_one_cpu and hasattr(os, "sched_setaffinity"):  # macOS cannot pin a process
                os.sched_setaffinity(process.pid, {min(os.sched_getaffinity(0))})  # type: ignore[attr-defined, unused-ignore]
            yield process
        finally:
            process.kill()


def _cpu_ms(process: subprocess.Popen[str]) -> float:
    """Wait for pytest and return its user and system time. The kernel adds that up when a child is reaped."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    _await_success(process)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime) * 1000


def _await_success(process: subprocess.Popen[str]) -> None:
    output, _ = process.communicate(timeout=TIMEOUT_REAL_S)
    if process.returncode not in (0, NO_TESTS_COLLECTED):
        raise ConditionNotMet(f"pytest exited with {process.returncode}:\n{output}")
