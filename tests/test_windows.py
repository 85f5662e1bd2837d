"""On Windows, what uses cutheal is refused in one line, and everything else runs as it would without it.

Windows is modeled by hiding what its Python lacks, in a subprocess and in each of its xdist workers.
"""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from xml.etree import ElementTree as ET

import pytest

from cutheal.harness.cli.commands.bench.plugin_overhead import plain_environment, write_minimal_config
from cutheal.harness.cli.commands.output import ExitCode
from cutheal.harness.machine import platforms

Python = Callable[..., "subprocess.CompletedProcess[str]"]

WINDOWS = """
import os, select, signal, socket, sys, time, types
import asyncio  # pdb imports it in Python 3.14, and its Linux version needs what is hidden below.

sys.modules.update(dict.fromkeys(["fcntl", "grp", "pwd", "resource", "termios"]))
# xdist needs `os.getuid` here, because pytest knows that this is Linux.
for module, names in {
    os: "fork geteuid getgid killpg register_at_fork sched_getaffinity setsid sysconf uname O_NONBLOCK",
    select: "epoll poll",
    signal: "SIGALRM SIGCHLD SIGCONT SIGHUP SIGKILL SIGPIPE SIGSTOP SIGUSR1 pthread_sigmask setitimer",
    socket: "AF_UNIX SO_REUSEPORT",
    time: "CLOCK_MONOTONIC CLOCK_REALTIME clock_gettime clock_gettime_ns",
}.items():
    for name in names.split():
        vars(module).pop(name, None)
# Otherwise `shutil.rmtree` opens each directory, with `O_NONBLOCK`, which it never does on Windows.
os.supports_dir_fd.clear()

from cutheal.harness.machine import platforms

# With `sys.platform` itself changed, the standard library would import modules that only Windows has.
platforms.sys = types.SimpleNamespace(platform="win32")
"""

PLAIN_TEST = "def test_plain(): pass\n"

USERS = {
    "test_fixtures.py": """
import pytest

def test_cluster(cluster): pass
def test_link(link): pass
def test_late_request(request): request.getfixturevalue("cluster")

@pytest.mark.sweep_fault("reset")
def test_mark(): pass

def test_plain_neighbor(): pass
""",
    "test_name.py": "from cutheal import Wsgi",
    "test_system.py": "from cutheal.systems import Redis",
    "cluster_suite/conftest.py": "from cutheal import Wsgi",
    "cluster_suite/test_below.py": PLAIN_TEST,
}


@pytest.fixture
def refusal(monkeypatch: pytest.MonkeyPatch) -> str | None:
    with monkeypatch.context() as patches:
        patches.setattr(platforms, "sys", SimpleNamespace(platform="win32"))
        return platforms.why_unsupported()


@pytest.fixture
def python(tmp_path: Path) -> Python:
    """A function that runs Python as on Windows, in a project with one plain test."""
    (tmp_path / "site").mkdir()
    (tmp_path / "site" / "sitecustomize.py").write_text(WINDOWS)
    (tmp_path / "test_plain.py").write_text(PLAIN_TEST)
    write_minimal_config(tmp_path)
    environment = plain_environment() | {"PYTHONPATH": os.fspath(tmp_path / "site")}
    # Without `pwd`, pytest may not know the user, and all users would compete for /tmp/pytest-of-unknown.
    environment["PYTEST_DEBUG_TEMPROOT"] = os.fspath(tmp_path)

    def run(*arguments: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, *arguments]
        return subprocess.run(
            command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
        )

    return run


def problems_by_test(junit_file: Path) -> dict[str, str]:
    """Return the whole report of each test or file, which is empty for a test that has passed."""
    cases = ET.parse(junit_file).iter("testcase")
    return {case.attrib["name"]: "".join(case.itertext()) for case in cases}


def test_xdist_runs_a_project_that_does_not_use_cutheal(python: Python, refusal: str) -> None:
    result = python("-m", "pytest", "-n", "1")
    assert result.returncode == pytest.ExitCode.OK, result.stdout
    assert refusal not in result.stdout


@pytest.mark.parametrize("options", ["", "-n 1 --cutheal-links=embedded"])
def test_only_the_tests_that_use_cutheal_are_refused(
    python: Python, refusal: str, tmp_path: Path, options: str
) -> None:
    for name, source in USERS.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(source)
    result = python("-m", "pytest", "--junitxml=junit.xml", *options.split())
    assert result.returncode == pytest.ExitCode.TESTS_FAILED, result.stdout
    tests = ["test_cluster", "test_link", "test_late_request", "test_mark"]
    files = ["test_name.py", "test_system.py", "cluster_suite"]
    assert problems_by_test(tmp_path / "junit.xml") == {
        **dict.fromkeys(tests, refusal),
        **{file.removesuffix(".py"): f"{file}: {refusal}" for file in files},
        "test_plain": "",
        "test_plain_neighbor": "",
    }


def test_options_are_refused_in_the_header_without_ending_the_run(python: Python, refusal: str) -> None:
    result = python("-m", "pytest", "--cutheal-links=embedded", "-n", "auto", "--maxprocesses=1")
    assert result.returncode == pytest.ExitCode.OK, result.stdout
    assert refusal in result.stdout.splitlines()


def test_an_unrelated_import_error_still_ends_the_run(python: Python, refusal: str, tmp_path: Path) -> None:
    (tmp_path / "test_broken.py").write_text("import cutheal, resource")
    result = python("-m", "pytest")
    assert result.returncode == pytest.ExitCode.INTERRUPTED
    assert refusal not in result.stdout


def test_a_sweep_is_a_usage_error(python: Python, refusal: str) -> None:
    result = python("-m", "pytest", "--cutheal-sweep")
    assert (result.returncode, result.stderr.strip()) == (pytest.ExitCode.USAGE_ERROR, f"ERROR: {refusal}")


def test_the_command_prints_one_line(python: Python, refusal: str) -> None:
    result = python("-m", "cutheal", "demo")
    assert (result.returncode, result.stdout, result.stderr) == (ExitCode.DIED, "", f"{refusal}\n")


@pytest.mark.parametrize("statement", ["from cutheal import Wsgi", "from cutheal.systems import Redis"])
def test_an_import_raises_import_error(python: Python, refusal: str, statement: str) -> None:
    result = python("-c", f"try: {statement}\nexcept ImportError as error: print(error)")
    assert result.stdout == f"{refusal}\n", result.stderr
