"""The warnings about dead threads and shared files, and the environment that a node gets."""

import os
import sqlite3
import sys
from contextlib import closing

import pytest

from cutheal import Command, ExternalProgram, LogLine, ProgramError, Unreachable, Wsgi
from cutheal.harness.machine.logs.dead_threads import dead_threads
from cutheal.outcomes.verdicts import Rating
from tests.programs import careless_node

ARGV = [sys.executable, careless_node.__file__, "{host}", "{port}"]
LAUNCHERS = {
    "wsgi": Wsgi(careless_node.make_app),
    "command": Command(ARGV),
    "without-hooks": Command([sys.executable, "-I", *ARGV[1:]]),
}
WITH_HOOKS = ["wsgi", "command"]


@pytest.fixture
def start(cluster_factory):
    return lambda launcher, nodes=1: cluster_factory(
        program=ExternalProgram(LAUNCHERS[launcher]), nodes=nodes
    )


def warnings_after(cluster, code, names=None):
    for name in names or cluster.names:
        cluster[name].api.post("/", code)
    warnings = cluster.parts.deployment.node_warnings
    warnings.look()
    return [death.text for death in warnings.take_dead_threads()] + warnings.shared_files()


@pytest.mark.parametrize("launcher", LAUNCHERS)
def test_a_dead_thread_or_task_is_quoted_once(start, launcher):
    cluster = start(launcher)
    (line,) = warnings_after(cluster, "in_thread(lambda: {}['color'])")
    assert line.endswith("KeyError: 'color'")
    (line,) = warnings_after(cluster, "asyncio.run(forget())")
    assert line.endswith("TimeoutError: peer")
    handled = "in_thread(sys.exit)\ntry: 1 / 0\nexcept Exception: logging.exception('retrying')"
    assert warnings_after(cluster, handled) == []


@pytest.mark.parametrize(("launcher", "loop"), [("wsgi", "asyncio"), ("command", "uvloop")])
def test_a_task_that_is_still_referenced_counts_unless_its_error_is_seen(start, launcher, loop):
    pytest.importorskip(loop)
    cluster = start(launcher)
    assert warnings_after(cluster, f"import {loop}; {loop}.run(keep(lambda task: task.exception()))") == []
    (line,) = warnings_after(cluster, f"{loop}.run(keep())")
    assert line.endswith("TimeoutError: peer")


def test_a_task_whose_error_is_seen_late_does_not_count_although_nothing_happens_afterward(start):
    code = """
async def main():
    await keep(lambda task: task.exception())
    is_idle.set()
    await asyncio.Future()
is_idle = threading.Event()
threading.Thread(target=asyncio.run, args=[main()], daemon=True).start()
is_idle.wait()
"""
    assert warnings_after(start("wsgi"), code) == []


@pytest.mark.parametrize("launcher", WITH_HOOKS)
def test_a_thread_is_reported_although_the_application_has_its_own_excepthook(start, launcher):
    cluster = start(launcher)
    code = "seen = []; threading.excepthook = own = seen.append; in_thread(lambda: 1 / 0)"
    (line,) = warnings_after(cluster, code)
    assert "ZeroDivisionError" in line
    assert cluster["s1"].api.post("/", "result = len(seen), threading.excepthook is own").text == "(1, True)"


START = {
    "thread": """
go = threading.Event()
worker = threading.Thread(target=lambda: go.wait() / 0)
worker.start()
""",
    "task": """
async def work():
    is_running.set()
    await asyncio.to_thread(go.wait) / 0
async def main():
    task = asyncio.create_task(work())
    await asyncio.wait([task])
    await outlast_look()
go, is_running = threading.Event(), threading.Event()
worker = threading.Thread(target=asyncio.run, args=[main()])
worker.start()
is_running.wait()
""",
}
END = "go.set(); worker.join()"
STEPS = {
    "cut": lambda cluster: cluster.isolate("s2").heal(),
    "kill": lambda cluster: cluster["s2"].kill(),
    "pause": lambda cluster: cluster["s2"].pause(),
}


@pytest.mark.parametrize(
    ("launcher", "kind", "steps", "rating"),
    [
        ("wsgi", "thread", "start cut end", Rating.VIOLATION),
        ("command", "thread", "start kill end", Rating.VIOLATION),
        ("wsgi", "task", "start pause end", Rating.VIOLATION),
        ("wsgi", "thread", "cut start end", Rating.FACT),
        ("wsgi", "task", "kill start end", Rating.FACT),
        ("wsgi", "thread", "start end kill", Rating.FACT),
        ("without-hooks", "thread", "start kill end", Rating.GAP),
        ("without-hooks", "thread", "start end kill", Rating.FACT),
    ],
)
def test_a_death_is_a_violation_only_if_the_thread_was_running_before_a_fault(
    start, launcher, kind, steps, rating
):
    cluster = start(launcher, nodes=2)
    for step in steps.split():
        if step in STEPS:
            STEPS[step](cluster)
        else:
            cluster["s1"].api.post("/", START[kind] if step == "start" else END)
    cluster.parts.deployment.node_warnings.look()
    assert [death.rating for death in cluster.parts.deployment.node_warnings.take_dead_threads()] == [rating]


DIES_IN_SHUTDOWN = """
import signal, socket, threading
socket.socket().close()  # As in any server, this installs the hook for threads.
go = threading.Event()
worker = threading.Thread(target=lambda: go.wait() / 0)
worker.start()
signal.signal(signal.SIGTERM, lambda *_: go.set())
print("working", flush=True)
while worker.is_alive():  # The kernel may give the signal to the other thread.
    worker.join(0.05)
"""


@pytest.mark.parametrize("options", [[], ["-I"]], ids=["with-hooks", "without-hooks"])
def test_a_death_in_the_shutdown_of_its_own_node_is_a_fact(cluster_factory, options):
    command = Command([sys.executable, *options, "-c", DIES_IN_SHUTDOWN])
    cluster = cluster_factory(program=ExternalProgram(command, ready=LogLine("working")), nodes=1)
    cluster["s1"].terminate()
    cluster.parts.deployment.node_warnings.look()
    assert [death.rating for death in cluster.parts.deployment.node_warnings.take_dead_threads()] == [
        Rating.FACT
    ]


def test_a_death_is_a_fact_if_the_node_exits_and_its_policy_restarts_it(cluster_factory):
    cluster = cluster_factory(program=ExternalProgram(LAUNCHERS["command"], restart="always"), nodes=2)
    s1, first_pid = cluster["s1"], cluster["s1"].pid
    s1.api.post("/", START["thread"])
    cluster["s2"].kill()
    with pytest.raises(Unreachable):
        s1.api.post("/", f"{END}; os._exit(1)")
    cluster.wait_until(lambda: s1.pid != first_pid, True, within_s=60)
    cluster.parts.deployment.node_warnings.look()
    assert [death.rating for death in cluster.parts.deployment.node_warnings.take_dead_threads()] == [
        Rating.FACT
    ]


WORKER_WITH_OWN_LOG = """
import sys, threading
sys.stderr = open("worker.log", "a")
thread = threading.Thread(target=lambda: 1 / 0)
thread.start()
thread.join()
print("working")
threading.Event().wait()
"""


def test_a_thread_is_reported_although_its_node_has_no_socket_and_logs_to_a_file(cluster_factory):
    command = Command([sys.executable, "-c", WORKER_WITH_OWN_LOG])
    cluster = cluster_factory(program=ExternalProgram(command, ready=LogLine("working")), nodes=1)
    cluster.parts.deployment.node_warnings.look()
    (death,) = cluster.parts.deployment.node_warnings.take_dead_threads()
    assert "ZeroDivisionError" in death.text


def test_a_dead_thread_of_a_child_process_is_found_in_the_log(start):
    child = "import threading; threading.Thread(target=lambda: 1 / 0).start()"
    code = f"import subprocess; subprocess.run([sys.executable, '-c', {child!r}])"
    (line,) = warnings_after(start("command"), code)
    assert "ZeroDivisionError" in line


@pytest.mark.parametrize(
    "log",
    [
        'Exception in thread "sync" java.lang.IllegalStateException: boom\n\tat Sync.run(Sync.java:3)',
        "thread 'sync' panicked at src/main.rs:2:5:\nboom",
        "#<Thread:0x1 a.rb:1 run> terminated with exception (report_on_exception is true):\na.rb:1: boom",
        "Exception in thread sync:\n  File\nOSError: first\n\nDuring handling of the above exception\n\n"
        "  File\nINFO: GET /\n  File\nrequests.Timeout: boom",
    ],
)
def test_the_error_of_a_thread_is_found_in_a_log(log):
    ((_, error),) = dead_threads(log.splitlines())
    assert error.endswith("boom")


INSERT = "CREATE TABLE IF NOT EXISTS t (x); INSERT INTO t VALUES (1)"
SHARING = {
    "brief.db": f"sql('brief.db', '{INSERT}')",
    "wal.db": f"db = sqlite3.connect('wal.db'); db.executescript('PRAGMA journal_mode=WAL; {INSERT}')",
    "renamed.json": "Path('new').write_text('1'); os.replace('new', 'renamed.json')",
    "one-writer": "file = Path('one-writer'); file.read_text() if file.exists() else file.write_text('1')",
}


@pytest.mark.parametrize("launcher", LAUNCHERS)
def test_a_shared_data_file_is_named(start, launcher, tmp_path):
    cluster = start(launcher, nodes=2)
    for name in SHARING if launcher in WITH_HOOKS else ["wal.db"]:
        (line,) = warnings_after(cluster, f"os.chdir('{tmp_path}'); {SHARING[name]}")
        assert f"{tmp_path / name};" in line
        for file in tmp_path.iterdir():
            file.unlink()


@pytest.mark.parametrize("launcher", WITH_HOOKS)
def test_logs_locks_constants_and_own_files_are_not_shared_data(start, launcher, tmp_path):
    with closing(sqlite3.connect(tmp_path / "cities.db")) as database:
        database.executescript(INSERT)
    os.utime(tmp_path / "cities.db", (0, 0))
    (tmp_path / "helper.py").write_text("x = 1")
    code = f"""
os.chdir('{tmp_path}'); sys.path.append('{tmp_path}'); import helper
sql('cities.db', 'SELECT * FROM t')
sql(f'{{os.getpid()}}.db', '{INSERT}')
logging.getLogger().addHandler(logging.FileHandler('events.txt')); logging.error('hello')
Path('app.log').write_text('hello'); Path('/dev/null').write_text('hello')
mutex = open('mutex', 'w')
"""
    assert warnings_after(start(launcher, nodes=2), code) == []


@pytest.mark.parametrize("launcher", WITH_HOOKS)
def test_a_node_keeps_the_environment_of_the_clusters_start(start, launcher, monkeypatch):
    monkeypatch.setenv("MODE", "fast")
    monkeypatch.delenv("PATH")
    (node,) = start(launcher).nodes
    monkeypatch.undo()
    node.restart()
    assert node.api.post("/", "result = os.getenv('MODE'), os.getenv('PATH')").text == "('fast', None)"


def test_the_sitecustomize_of_an_application_still_runs(start, monkeypatch, tmp_path):
    (tmp_path / "sitecustomize.py").write_text("OWNER = 'user'")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    assert start("command")["s1"].api.post("/", "result = sys.modules['sitecustomize'].OWNER").text == "user"


def test_the_nodes_of_one_command_may_have_their_own_files_and_variables(cluster_factory):
    command = Command(
        ARGV,
        env={"ROLE": "replica"},
        env_of={"s1": {"ROLE": "primary {name}"}},
        files={"conf": "{links[s1]}"},
        files_of={"s1": {"conf": '{"leads": true}'}},
    )
    s1, s2 = cluster_factory(program=ExternalProgram(command), nodes=2).nodes
    code = "result = os.getenv('ROLE') + ' ' + Path('conf').read_text()"
    assert s1.api.post("/", code).text == 'primary s1 {"leads": true}'
    assert s2.api.post("/", code).text == f"replica {s2.plan.links['s1']}"
    with pytest.raises(ProgramError, match="env_of"):
        Command(ARGV, env_of={"ROLE": "primary"})
