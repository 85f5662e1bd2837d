"""Programs start and exit under cutheal as they do elsewhere."""

import os
import subprocess
import sys

import pytest

from cutheal import Command, ConditionNotMet, ExternalProgram, LogLine, NodeDied
from tests.fixtures.warm_pytest import DISABLED_PLUGINS

BECOMES_NOBODY = """
import os, signal, sys
os.chown(sys.argv[1], 65534, 65534)
os.setuid(65534)
with open(os.path.join(sys.argv[1], "base"), "w") as file:
    file.write("as nobody")
print("ready", flush=True)
signal.pause()
"""

BINDS_EXCLUSIVELY = """
import socket, sys
socket.socket().bind(("127.0.0.1", int(sys.argv[1])))
"""

SHOP = """
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

def make_app(node):
    def app(environ, start_response):
        start_response("200 OK", [])
        return [b"shop"]
    return app

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"shop")

def serve(node):
    ThreadingHTTPServer(("127.0.0.1", node.port), Handler).serve_forever()
"""

TESTS = """
import pytest
from cutheal import ExternalProgram, Function, Wsgi
from shop import make_app, serve

@pytest.mark.parametrize("runs", [Wsgi(make_app), Function(serve)])
def test_shop(cluster_factory, runs):
    (s1,) = cluster_factory(nodes=1, program=ExternalProgram(runs)).nodes
    assert s1.api.get("/").text == "shop"
"""


def python(code, *arguments):
    return ExternalProgram(Command([sys.executable, "-c", code, *arguments]), ready=LogLine("^ready$"))


@pytest.mark.skipif(os.getuid() != 0, reason="only root can switch users")
def test_a_program_that_drops_root_can_use_its_data_directory(cluster_factory):
    """PostgreSQL refuses to run as root, and must own its directory."""
    (s1,) = cluster_factory(nodes=1, program=python(BECOMES_NOBODY, "{data_dir}")).nodes
    assert (s1.data_dir / "base").read_text() == "as nobody"


def test_a_server_without_so_reuseaddr_gets_an_explanation(cluster_factory):
    """The port is reserved by a socket, which can be shared only with SO_REUSEADDR."""
    with pytest.raises(NodeDied, match="SO_REUSEADDR"):
        cluster_factory(nodes=1, program=python(BINDS_EXCLUSIVELY, "{port}"))


JOBS = """
from celery import Celery

app = Celery(broker="memory://")

@app.task
def work():
    print("worked", flush=True)

work.delay()
"""

JOB_TESTS = """
import sys
import pytest
from cutheal import Command, ExternalProgram, LogLine

WORKER = f"{sys.executable} -m celery -A shop worker -c 1 -l info --without-mingle --without-gossip"

def test_worker(cluster_factory):
    # The shell does not pass SIGTERM on, and the pool's process must get it only from the worker.
    command = Command(["sh", "-c", WORKER + "; true"], cwd=".")
    cluster_factory(nodes=1, program=ExternalProgram(command, ready=LogLine("succeeded"), boot_real_s=100))
"""


@pytest.mark.slow
@pytest.mark.parametrize(("shop", "tests"), [(SHOP, TESTS), (JOBS, JOB_TESTS)], ids=["servers", "Celery"])
def test_code_that_runs_in_nodes_is_counted_by_coverage(tmp_path, shop, tests):
    """Under coverage, nodes are shut down gracefully, so that they write their data."""
    pytest.importorskip("pytest_cov")
    if shop is JOBS:
        pytest.importorskip("celery")
    (tmp_path / "shop.py").write_text(shop)
    (tmp_path / "test_shop.py").write_text(tests)
    (tmp_path / ".coveragerc").write_text("[run]\npatch = subprocess, _exit\n")
    arguments = [
        *DISABLED_PLUGINS.split(),
        "-q",
        "-p",
        "no:cacheprovider",
        "--cov=shop",
        "--cov-fail-under=100",
    ]
    run = subprocess.run(
        [sys.executable, "-m", "pytest", *arguments],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert run.returncode == 0, run.stdout


@pytest.mark.parametrize("stop", ["kill", "pause"])
def test_a_stopped_node_is_not_ready_although_it_has_logged_so(cluster_factory, stop):
    program = ExternalProgram(Command(["sh", "-c", "echo up; exec sleep 600"]), ready=LogLine("up"))
    cluster = cluster_factory(nodes={"worker": program})
    getattr(cluster["worker"], stop)()
    with pytest.raises(ConditionNotMet, match=f"worker is {stop}"):
        cluster.wait_ready(within_s=0.1)
