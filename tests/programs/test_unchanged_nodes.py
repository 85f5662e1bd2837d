"""A node's environment, exceptions and sockets are the same under cutheal as when it is started by hand."""

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest

from cutheal import Command, ExternalProgram, HttpClient, LogLine, Unreachable, Wsgi
from cutheal.harness.machine.kernel.macos import ROOT_VARIABLE
from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.programs import node_hooks
from tests.programs import careless_node, witness

pytestmark = pytest.mark.takes_long

TIMEOUT_REAL_S = 60
NODE_JS = shutil.which("node")
PYTHON = [sys.executable, witness.__file__]
COMMANDS = {
    "wsgi": PYTHON,
    "python": PYTHON,
    "shell": [
        "/bin/sh",
        "-c",
        'export PYTHONPATH="$(printenv PYTHONPATH || echo src)"; exec "$@"',
        "sh",
        *PYTHON,
    ],
    "node.js": [NODE_JS, str(Path(witness.__file__).with_suffix(".js"))],
}


def sights(api, peer, kill_peer):
    seen = api.document("/self")
    seen["environment"].pop(ROOT_VARIABLE, None)  # macOS has no other way to find the orphans of a node.
    seen["of_child"] = [line for line in seen["of_child"] if not line.startswith(ROOT_VARIABLE)]
    assert api.document(f"/connect/{peer}")
    kill_peer()
    return seen | {"socket": api.document(f"/use/{peer}")}


def sights_by_hand(argv):
    with ExitStack() as stack:

        def start(address):
            process = stack.enter_context(subprocess.Popen([*argv, address], env=os.environ))
            stack.callback(process.kill)
            return process, stack.enter_context(closing(HttpClient(f"http://{address}", TIMEOUT_REAL_S)))

        def are_ready():
            with suppress(Unreachable):
                return api.document("/self") and peer_api.document("/self")

        addresses = stack.enter_context(Reservations()).reserve(2)
        (_, api), (peer, peer_api) = map(start, addresses)
        wait_for("both to respond", are_ready, bool, TIMEOUT_REAL_S)
        return sights(api, addresses[1], lambda: (peer.kill(), peer.wait()))


@pytest.mark.parametrize("nodes", [2, 3])
@pytest.mark.parametrize("kind", COMMANDS)
def test_a_node_sees_what_it_sees_when_it_is_started_by_hand(cluster_factory, monkeypatch, kind, nodes):
    if not COMMANDS[kind][0]:
        pytest.skip("no node (apt install nodejs)")
    monkeypatch.delenv("PYTHONPATH", raising=False)
    monkeypatch.setenv("PYTHONUNBUFFERED", "1")  # Every `Command` gets this, as the manual says.
    command = Command([*COMMANDS[kind], "{address}", "{peers}"], cwd=Path.cwd())
    runs = Wsgi(witness.make_app) if kind == "wsgi" else command
    s1, s2, *_ = cluster_factory(program=ExternalProgram(runs, boot_real_s=TIMEOUT_REAL_S), nodes=nodes).nodes
    seen, expected = sights(s1.api, s1.plan.links["s2"], s2.kill), sights_by_hand(COMMANDS[kind])
    if kind == "wsgi":  # It imports its factory as the test does, and not as a script would.
        assert set(sys.path) <= set(seen["path"]) - set(node_hooks.__path__)
        seen["path"] = expected["path"]
    assert seen == expected
    assert seen["socket"][:2] == [0, 1], "the first write to a dead peer is lost without an error"


@pytest.mark.cluster(program=ExternalProgram(Wsgi(witness.make_app), boot_real_s=TIMEOUT_REAL_S), nodes=2)
def test_a_kill_adds_no_reset_at_an_advertised_address(cluster):
    s1, s2 = cluster.nodes
    assert sights(s1.api, s2.plan.client_address, s2.kill)["socket"] == [0, 1, "ConnectionRefusedError"]


def result_of(cluster_factory, argv, **options):
    """Return what a node prints after the word "result"."""
    program = ExternalProgram(Command(argv, **options), ready=LogLine("^result"), boot_real_s=TIMEOUT_REAL_S)
    (node,) = cluster_factory(program=program, nodes=1).nodes
    return node.log.wait_for("^result").removeprefix("result ")


REPORT = """
import os, signal, sys
own = sorted(item for item in os.environ.items() if item[0] not in ("PYTHONUNBUFFERED", "CUTHEAL_ROOT_PID"))
print("result", own, sys.path, sorted(sys.modules), sorted(sys.path_importer_cache), flush=True)
if sys.argv[1:]:
    signal.pause()
"""


@pytest.mark.parametrize(
    ("first_line", "options", "module_path", "has_journal"),
    [
        (None, [], None, True),
        (None, ["-u", "-W", "ignore", "-Xutf8"], "", True),
        (None, [], "/src::/lib", True),
        (None, ["-uE"], None, False),
        (None, ["-X", "utf8", "-I"], None, False),
        (None, ["-S"], "/src", False),
        (f"#!{sys.executable}", [], None, True),
        (f"#!{sys.executable} -E", [], None, False),
        ("#!/usr/bin/env python", [], "/src", True),
        ("#!/usr/bin/env -S python -u", [], None, True),
        ("#!/usr/bin/env -S python -E", [], None, False),
    ],
)
def test_python_has_no_trace_of_the_hook_however_it_is_started(
    cluster_factory, tmp_path, first_line, options, module_path, has_journal
):
    script = tmp_path / "app"
    script.write_text(f"{first_line or ''}{REPORT}")
    script.chmod(0o755)
    argv = [str(script)] if first_line else [sys.executable, *options, str(script)]
    env = {"PATH": str(Path(sys.executable).parent)} | (
        {} if module_path is None else {"PYTHONPATH": module_path}
    )
    command = Command([*argv, "wait"], env=env, inherit_env=False, cwd=tmp_path)
    program = ExternalProgram(command, ready=LogLine("^result"), boot_real_s=TIMEOUT_REAL_S)
    (node,) = cluster_factory(program=program, nodes=1).nodes
    by_hand = subprocess.run(argv, env=env, cwd=tmp_path, capture_output=True, text=True, check=True)
    assert node.log.wait_for("^result") == by_hand.stdout.strip()
    assert node.lifecycle.journal.path.exists() == has_journal


def test_a_shim_that_is_named_python_gets_no_variables(cluster_factory):
    files = {"python3-shim/python": '#!/bin/sh\necho "result [$PYTHONPATH$CUTHEAL_JOURNAL]"; exec sleep 600'}
    assert (
        result_of(
            cluster_factory, [*files, "app.py"], files=files, inherit_env=False, env={"PATH": os.defpath}
        )
        == "[]"
    )


@pytest.fixture
def run_in_node(cluster_factory):
    """Return a function that runs statements in the main thread of a Python command, and returns `result`."""
    command = Command([sys.executable, careless_node.__file__, "{host}", "{port}"])
    (node,) = cluster_factory(program=ExternalProgram(command, boot_real_s=TIMEOUT_REAL_S), nodes=1).nodes
    return lambda code: node.api.post("/", code).text


ALARMS = """
import itertools, signal
def on_alarm(*_):
    global has_fired
    has_fired = True
    raise {error}
def open_files():  # In Python 3.13, a `try` does not cover the backward jump of a `while` in its block.
    while not has_fired:
        os.close(os.open(f"/dev/{{'/' * (next(numbers) % 3000)}}null", os.O_RDONLY))
signal.signal(signal.SIGALRM, on_alarm)
result, numbers = 0, itertools.count()
for _ in range(200):
    has_fired = False
    try:
        signal.setitimer(signal.ITIMER_REAL, 0.0005)
        open_files()
        result += 1
    except {error}:
        pass
"""


@pytest.mark.parametrize("error", ["LookupError", "TimeoutError"])
def test_no_exception_of_a_signal_handler_is_lost(run_in_node, error):
    assert run_in_node(ALARMS.format(error=error)) == "0"


def test_an_error_of_the_hook_does_not_reach_the_application(run_in_node):
    """The hook cannot name a file in a directory that is gone."""
    code = """
os.mkdir("gone"); parent = os.open(".", os.O_RDONLY); os.chdir("gone"); os.rmdir("../gone")
result = os.open("state", os.O_WRONLY | os.O_CREAT, dir_fd=parent) > 0
"""
    assert run_in_node(code) == "True"


def test_failed_tasks_leave_no_timer_in_the_loop(run_in_node):
    code = """
async def main():
    tasks = [asyncio.create_task(fail()) for _ in range(100)]
    await outlast_look()
    timers = len(asyncio.get_running_loop()._scheduled)
    await asyncio.gather(*tasks, return_exceptions=True)
    return timers
result = asyncio.run(main())
"""
    assert run_in_node(code) == "0"


def test_the_error_of_a_future_that_is_named_like_a_task_reaches_the_handler(run_in_node):
    code = """
class UploadTask(asyncio.Future): pass
async def main():
    asyncio.get_running_loop().set_exception_handler(lambda _, context: result.append(context["exception"]))
    UploadTask().set_exception(KeyError("lost"))
result = []
asyncio.run(main())
"""
    assert run_in_node(code) == "[KeyError('lost')]"


SAVES_AT_EXIT = """
import gc, io, os, signal, sys
sys.kept = [item for item in gc.get_objects() if isinstance(item, type(sys))]  # The exit clears these.
class Store:
    def __del__(self, open=io.FileIO, write=os.write, pause=signal.pause, Error=Exception):
        try:
            open("state", "w").close()
            write(1, b"result saved\\n")
        except Error:
            write(1, b"result failed\\n")
        pause()
sys.store = Store()
"""


@pytest.mark.needs_linux  # The simulation of macOS has an audit hook that fails there.
def test_a_finalizer_can_open_a_file_at_the_exit(cluster_factory):
    assert result_of(cluster_factory, [sys.executable, "-c", SAVES_AT_EXIT]) == "saved"
