"""A seed determines a run in the guest kernel, and a process that stops virtual time is reported.

These tests are skipped until `cutheal deterministic install` has built the kernel.
"""

import os
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from cutheal.harness.machine.deterministic import kernel
from cutheal.harness.machine.deterministic.kernel import Job, required_directories
from tests.fixtures.warm_pytest import DISABLED_PLUGINS

pytest_plugins = ["pytester"]
pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("kernel_path")]

INTERLEAVING = """
import os, random, socket, time
from threading import Event
from cutheal.harness.machine.kernel.linux import wake_at
wake_at(60 * 10**9)
print(60, open("/proc/meminfo").readline(), flush=True)  # NATS and Java write it into their logs
server = socket.create_server(("127.0.0.1", 7000))
for name in "abc":
    if os.fork() == 0:
        for number in range(5):
            Event().wait(random.random() / 100)
            with socket.create_connection(("127.0.0.1", 7000)) as line:
                line.sendall(f"{name}{number}".encode())
        os._exit(0)
for _ in range(15):
    guest, address = server.accept()
    print(time.monotonic_ns(), address, guest.recv(99), os.urandom(4).hex(), flush=True)
"""
"""Three processes connect to one server. On an ordinary kernel their order differs in every run."""


@pytest.fixture
def run(tmp_path):
    """Run a Python program in the guest, and return its lines of output."""

    def run(name, source, seed=1):
        directory = tmp_path / name
        directory.mkdir()
        program = tmp_path / f"{name}.py"
        program.write_text(source)
        argv = (sys.executable, "-X", "faulthandler", str(program))
        job = Job(argv=argv, cwd="/", environment={}, shared=(), needed=required_directories(tmp_path))
        with (directory / "output").open("wb") as output:
            kernel.run(job, seed, directory, output)
        return (directory / "output").read_text().splitlines()

    return run


BUSY_BEFORE = "import time\nfor _ in range(99): time.monotonic()\n"
"""Consumes a little virtual time before the program starts."""


def without_time(line):
    """Return a line without its timestamp."""
    return line.partition(" ")[2]


def test_seed_determines_the_interleaving_even_with_an_added_print(run):
    printing = INTERLEAVING.replace("guest, address", 'print("look here", flush=True); guest, address', 1)
    with ThreadPoolExecutor(2) as threads:
        programs = INTERLEAVING, BUSY_BEFORE + INTERLEAVING, printing, INTERLEAVING
        names = ("first", "repeated", "with_print", "other_seed")
        first, repeated, with_print, other_seed = threads.map(run, names, programs, (1, 1, 1, 2))
    assert len([line for line in first if "127.0.0.1" in line]) == 15
    assert repeated == first
    assert with_print.count("look here") == 15
    # A print may delay what follows by microseconds, but must change nothing else.
    assert [without_time(line) for line in with_print if line != "look here"] == [
        without_time(line) for line in first
    ]
    assert other_seed != first


RACE = """
import mmap, os, time
shared = mmap.mmap(-1, 1)
if os.fork() == 0:
    shared[0] = 1
    for _ in range(5000): time.time()
    shared[0] = 2
    os._exit(0)
seen, times = set(), []
while shared[0] != 2:
    seen.add(shared[0])
    times.append(time.monotonic_ns())
print("seen between two calls:", 1 in seen, "time went on:", times == sorted(set(times)))
"""


def test_other_processes_run_while_one_polls_the_clock(run):
    assert run("race", RACE)[0] == "seen between two calls: True time went on: True"


def test_temporary_directories_on_path_are_visible_in_the_guest(run, tmp_path_factory, monkeypatch):
    """A file on PATH does no harm, and the mount table reveals no path of the host."""
    with TemporaryDirectory(dir="/dev/shm") as in_memory:
        programs = [tmp_path_factory.mktemp("older") / "shop", Path(in_memory, "shop")]
        for program in programs:
            program.write_text("version 1")
            program.chmod(0o755)
            monkeypatch.setenv("PATH", f"{program.parent}{os.pathsep}{program}", prepend=os.pathsep)
        files = [*map(str, programs), "/proc/mounts"]
        first, second, *mounts = run("look", f"for file in {files}: print(open(file).read())")
    assert (first, second) == ("version 1", "version 1")
    assert any(" /proc " in line for line in mounts)
    assert not any("/look" in line for line in mounts)


def test_cpu_pinning_is_undone_afterward():
    before = os.sched_getaffinity(0)
    with kernel.pinned_to_one_cpu():
        assert len(os.sched_getaffinity(0)) == 1
    assert os.sched_getaffinity(0) == before


def test_spinning_process_is_aborted_with_a_backtrace(run, monkeypatch):
    monkeypatch.setattr(kernel, "SPIN_LIMIT_S", 0.5)
    output = "\n".join(run("endless", "def spin_forever():\n    while True: pass\nspin_forever()\n"))
    assert "is spinning" in output
    assert "in spin_forever" in output


@pytest.mark.takes_long
def test_failure_in_the_guest_is_reported_like_any_other(kernel_path, pytester, monkeypatch):
    pytester.makepyfile(
        """
        import os

        def test_three_are_four(cluster):
            assert (os.environ["SHOP"], os.environ.get("SSH_TTY")) == ("open", None)  # a session variable
            with cluster.isolate("s1"):
                assert len(cluster.nodes) == 4

        def test_without_a_cluster():
            assert True
        """
    )
    for name, value in {kernel.VARIABLE: str(kernel_path), "SHOP": "open", "SSH_TTY": "/dev/pts/7"}.items():
        monkeypatch.setenv(name, value)
    result = pytester.runpytest_subprocess(
        "--cutheal-deterministic=7", "-p", "no:randomly", *DISABLED_PLUGINS.split()
    )
    result.assert_outcomes(failed=1, passed=1)
    assert "assert 3 == 4" in result.stdout.str()
    again = "replay deterministically: *::test_three_are_four *--cutheal-deterministic=7*"
    result.stdout.fnmatch_lines([again, "cutheal: deterministic run * of *::test_three_are_four"])
    assert len(list(pytester.path.glob(".pytest_cache/d/cutheal/*/report.html"))) == 1
