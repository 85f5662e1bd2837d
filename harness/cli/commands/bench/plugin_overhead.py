"""Measures what the installed plugin costs a project that does not use it."""

import os
import resource
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from importlib import metadata
from pathlib import Path

from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun, Goal, SamplePair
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
def _running_pytest(project: Path, arguments: Sequence[str]) -> Iterator["subprocess.Popen[str]"]:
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
            if hasattr(os, "sched_setaffinity"):  # macOS cannot pin a process
                os.sched_setaffinity(process.pid, {min(os.sched_getaffinity(0))})
            yield process
        finally:
            process.kill()


def _cpu_ms(process: "subprocess.Popen[str]") -> float:
    """Wait for pytest and return its user and system time. The kernel adds that up when a child is reaped."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    output, _ = process.communicate(timeout=TIMEOUT_REAL_S)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    if process.returncode not in (0, NO_TESTS_COLLECTED):
        raise ConditionNotMet(f"pytest exited with {process.returncode}:\n{output}")
    return (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime) * 1000
