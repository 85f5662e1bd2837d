"""The launcher's lifecycle: startup, preloading, loss, shutdown, and unusual interpreters."""

import json
import os
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from cutheal.harness.cluster.session import Session, SessionOptions
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.launcher.launcher_client import Launcher, PendingRequests
from cutheal.harness.machine.launcher.launcher_protocol import Decoder, LauncherReady, Signal, Spawn, encode
from cutheal.harness.machine.processes import (
    Launch,
    LauncherDied,
    LaunchRefused,
    ProcessDied,
    ProcessesSurvived,
)
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.resolver.clusters import resolve
from tests.machine.waits.alarms import Interrupted, alarms, call_with_alarm

TIMEOUT_REAL_S = 60.0


@pytest.fixture(autouse=True)
def programs(monkeypatch):
    monkeypatch.syspath_prepend(str(Path(__file__).parents[1] / "processes"))  # It has node_programs.py.


@pytest.fixture
def start(tmp_path):
    """Start launchers; each is closed at the end of the test."""
    launchers = []

    def start_launcher(**options):
        directory = tmp_path / f"worker-{len(launchers)}"
        launchers.append(Launcher.start(directory, **options))
        return launchers[-1]

    yield start_launcher
    for launcher in launchers:
        launcher.close()


@pytest.fixture
def launcher(start):
    return start()


def _spawn(launcher, program, *argv, name="s1", preload=()):
    entry = program if ":" in program else f"node_programs:{program}"
    log_path = launcher.directory / f"{name}.log"
    return launcher.spawn(Launch(name=name, log_path=log_path, argv=argv, entry=entry, preload=preload))


def _wait_until_gone(*pids):
    wait_for(
        "all processes to be gone",
        lambda: [pid for pid in pids if linux.is_running(pid)],
        lambda left: not left,
        TIMEOUT_REAL_S,
    )


def test_a_node_can_be_paused_resumed_and_terminated(launcher):
    node = _spawn(launcher, "graceful")
    node.log.wait_for("serving", within_real_s=TIMEOUT_REAL_S)
    node.pause()
    assert linux.is_stopped(node.pid)
    node.resume()
    node.terminate()
    assert node.wait(TIMEOUT_REAL_S).status == 0
    assert node.log.last_lines(1) == ("drained",)
    with pytest.raises(ProcessDied) as caught:
        _spawn(launcher, "crash", "4711", name="s2").log.wait_for("ready", within_real_s=3600)
    assert "port taken" in caught.value.exit.last_lines[-1]


def test_killing_the_launcher_kills_its_nodes_and_fails_every_operation(launcher):
    nodes = [_spawn(launcher, "idle", name=name) for name in ("s1", "s2")]
    nodes[1].pause()
    os.kill(launcher.pid, signal.SIGKILL)
    _wait_until_gone(launcher.pid, *(node.pid for node in nodes))
    operations = (
        lambda: _spawn(launcher, "idle", name="s3"),
        nodes[0].kill,
        nodes[1].resume,
        lambda: nodes[0].wait(3600),
        lambda: nodes[0].log.wait_for("never", within_real_s=3600),
    )
    for operation in operations:
        with pytest.raises(LauncherDied) as caught:
            operation()
        assert caught.value.how == f"launcher (pid {launcher.pid}) was killed by SIGKILL"
        assert caught.value.lost == tuple(f"{node.name} (pid {node.pid})" for node in nodes)
    assert not nodes[0].is_alive
    assert not launcher.is_alive
    assert launcher.processes == []


def test_a_pending_request_fails_when_the_launcher_is_killed(start):
    launcher = start()
    os.kill(launcher.pid, signal.SIGSTOP)
    with ThreadPoolExecutor(1) as pool:
        pending = pool.submit(_spawn, launcher, "idle")
        wait_for("the request to be sent", lambda: launcher._pending, bool, TIMEOUT_REAL_S)
        os.kill(launcher.pid, signal.SIGKILL)
        with pytest.raises(LauncherDied) as caught:
            pending.result(TIMEOUT_REAL_S)
    assert caught.value.lost == ()


def test_close_kills_all_processes_including_paused_ones(start):
    """A node's children die with it, and a stopped launcher is woken first.

    A second `close` is harmless, but any other use fails. The directory stays, because reports need the logs.
    """
    before = set(threading.enumerate())
    launcher = start()
    paused = _spawn(launcher, "idle", name="s1")
    paused.pause()
    node = _spawn(launcher, "parent", name="s2")
    child = int(node.log.wait_for(r"child \d+", within_real_s=TIMEOUT_REAL_S).split()[1])
    assert linux.is_running(child)
    node.kill()
    node.wait(TIMEOUT_REAL_S)
    assert not linux.is_running(child)
    os.kill(launcher.pid, signal.SIGSTOP)
    launcher.close()
    assert not [pid for pid in (launcher.pid, paused.pid) if linux.is_running(pid)]
    assert (launcher.directory / "launcher.log").read_text() == ""
    assert set(threading.enumerate()) <= before
    launcher.close()
    with pytest.raises(LauncherDied):
        _spawn(launcher, "idle")


def test_processes_that_do_not_die_are_reported(start, monkeypatch):
    """A process that is stuck in the kernel survives SIGKILL. `close` names it and stops the rest."""
    launcher = start()
    monkeypatch.setattr(launcher, "_request_close", lambda: _close_with_survivor(launcher))
    with pytest.raises(ProcessesSurvived) as caught:
        launcher.close()
    assert caught.value.names == ("s1 (pid 77)",)
    assert not linux.is_running(launcher.pid)


def _close_with_survivor(launcher):
    Launcher._request_close(launcher)
    return ("s1 (pid 77)",)


def test_a_launcher_that_cannot_start_reports_its_log(tmp_path):
    with pytest.raises(LauncherDied) as caught:
        Launcher.start(tmp_path / "worker", spawned_path=tmp_path / "missing" / "list.txt")
    assert "missing/list.txt" in caught.value.how


@pytest.mark.needs_linux
def test_a_launcher_with_a_second_thread_starts_nodes_as_new_interpreters(start, tmp_path, monkeypatch):
    """A fork would inherit that thread's locks without the thread, and could deadlock."""
    (tmp_path / "busy.py").write_text(
        "from threading import Event, Thread\n"
        "Thread(target=Event().wait, name='poller', daemon=True).start()\n"
    )
    monkeypatch.syspath_prepend(str(tmp_path))
    launcher = start()
    node = _spawn(launcher, "report", "--port", "1", preload=("busy",))
    assert node.wait(TIMEOUT_REAL_S).status == 0
    report = json.loads(node.log.lines()[0])
    assert (report["threads"], report["argv"], report["parent"]) == (1, ["s1", "--port", "1"], launcher.pid)
    assert report["descriptors"] == [0, 1, 2]
    orphan = _spawn(launcher, "idle")
    os.kill(launcher.pid, signal.SIGKILL)
    _wait_until_gone(orphan.pid)


def test_a_node_uses_the_module_path_of_the_test(start, tmp_path, monkeypatch):
    """If two directories have a module of the same name, the first one on the test's `sys.path` wins."""
    for name in ("own", "elsewhere"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "shop.py").write_text(f"def main(argv): print({name!r})")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "elsewhere"))
    monkeypatch.syspath_prepend(str(tmp_path / "elsewhere"))
    monkeypatch.syspath_prepend(str(tmp_path / "own"))
    node = _spawn(start(), "shop:main")
    assert node.wait(TIMEOUT_REAL_S).status == 0
    assert node.log.lines() == ["own"]


@pytest.mark.needs_linux
def test_preloaded_modules_are_imported_once_in_the_launcher(start, tmp_path, monkeypatch):
    text = "import os, random\nPID = os.getpid()\ndef main(argv): print(PID, random.getrandbits(128))\n"
    (tmp_path / "slow_import.py").write_text(text)
    monkeypatch.syspath_prepend(str(tmp_path))
    launcher = start()
    with pytest.raises(LaunchRefused) as caught:
        _spawn(launcher, "slow_import:main", preload=("no_such_module",))
    assert "no_such_module" in str(caught.value)
    outputs = [
        _spawn(launcher, "slow_import:main", name=name, preload=("slow_import",))
        .log.wait_for(r"\d+", within_real_s=TIMEOUT_REAL_S)
        .split()
        for name in ("s2", "s3")
    ]
    assert [pid for pid, _ in outputs] == [str(launcher.pid)] * 2
    assert outputs[0] != outputs[1], "a fork inherits the state of `random`, and must be seeded anew"


def test_messages_survive_being_cut_into_single_bytes(tmp_path):
    launch = Launch(name="s1", log_path=tmp_path / "s1.log", argv=("a",), env=(("K", "V"),))
    messages = [Spawn(number=1, launch=launch), LauncherReady(number=0)]
    decoder = Decoder()
    stream = b"".join(map(encode, messages))
    assert [message for byte in stream for message in decoder.feed(bytes([byte]))] == messages


def test_ctrl_c_during_a_request_propagates_unchanged():
    """Any other exception would let pytest continue. The race is narrow, so this tries 1000 times."""
    with alarms():
        for number in range(1000):
            pending = PendingRequests([Signal(number=number, process=number, signal=0)])
            with closing(pending._done_reader), closing(pending._done_writer), pytest.raises(Interrupted):
                call_with_alarm(0.00005 + number * 1e-7, partial(pending.wait, within_real_s=5))


WITHOUT_PIDFD = "import os; vars(os).pop('pidfd_open', None)"
"""Imitates the Python builds of `uv` before 2026, and kernels before 5.3."""

DEBUGGED = "import threading; threading.Thread(target=threading.Event().wait, daemon=True).start()"
"""Imitates a debugger that follows child processes, which starts a thread in each of them."""


@pytest.fixture(params=[WITHOUT_PIDFD, DEBUGGED], ids=["without pidfd_open", "debugged"])
def session(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Session]:
    """A session in which the launcher and every interpreter that it starts first run the parameter's code."""
    (tmp_path / "sitecustomize.py").write_text(request.param)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    directory = tmp_path / "run"
    options = SessionOptions(
        directory=directory / "worker", run_directory=directory, links="embedded", seed=7
    )
    with closing(Session(options)) as started:
        yield started


def test_a_cluster_starts_is_cut_and_heals(session: Session) -> None:
    with closing(session.cluster(resolve(nodes=2), owner="test")) as cluster:
        s1, s2 = cluster.nodes
        with cluster.partition([s1], [s2]):
            assert cluster.links.describe_cut_links()
        s1.restart()
        cluster.wait_converged(within_s=60)


def test_spawning_no_processes_returns_at_once(launcher: Launcher) -> None:
    assert launcher.spawn_all([]) == []
