"""A failure in a full temporary directory begins with that directory and `TMPDIR`, and blames no fault."""

import subprocess
import sys

import pytest

pytestmark = [pytest.mark.needs_linux, pytest.mark.takes_long, pytest.mark.usefixtures("disks")]

TEST = """
import contextlib, os, tempfile
from pathlib import Path
import pytest
from cutheal import ExternalProgram, Wsgi

def make_app(node):
    Path(node.data_dir, "startup").write_bytes(b"x" * 100_000)

    def app(environ, start_response):
        Path(node.data_dir, "rows").write_bytes(os.urandom(int(environ["PATH_INFO"][1:] or 1)))
        start_response("200 OK", [])
        return []

    return app

@pytest.fixture
def fill():
    with tempfile.TemporaryFile(buffering=0) as file:
        def fill():
            with contextlib.suppress(OSError):
                while file.write(b"x" * 4096):
                    pass
        yield fill

@pytest.fixture
def start(fill, cluster_factory):
    return lambda **arguments: cluster_factory(program=ExternalProgram(Wsgi(make_app)), nodes=1, **arguments)

def test_restart(start, fill):
    node = start()["s1"]
    node.kill()
    (node.data_dir / "startup").unlink()
    fill()
    node.restart()

def test_start(start, fill):
    fill()
    start()

def test_restoring_a_crash_point(start, fill):
    cluster = start(disk=True)
    with cluster.crash_points() as points:
        cluster["s1"].api.post("/1")
    for _ in points:
        cluster.wait_ready(within_s=60)
        fill()

def test_a_recording_that_frees_its_space(start):
    cluster = start(disk=True)
    with cluster.crash_points():
        cluster["s1"].api.post("/8000000")

def test_a_full_disk_that_the_test_has_injected(start):
    node = start(disk=True)["s1"]
    with node.disk.full():
        node.api.post("/5000")
"""


@pytest.mark.slow
def test_each_failure_names_the_directory(pytester, link_server, monkeypatch):
    small = pytester.mkdir("small")
    pytester.makepyfile(test_inner=TEST)
    monkeypatch.setenv("TOXIPROXY_SERVER", str(link_server))
    script = 'mount -t tmpfs -o size=20m tmpfs "$0" && TMPDIR="$0" exec "$@"'
    unshare = ["unshare", "--map-root-user", "--mount", "sh", "-c", script, small]
    if subprocess.run([*unshare, "true"], check=False).returncode:
        pytest.skip("cannot mount a tmpfs in a user namespace")
    result = pytester.run(*unshare, sys.executable, "-m", "pytest", "-p", "no:cacheprovider")
    result.assert_outcomes(failed=5)
    first_lines = {
        title.strip("_ "): line
        for title, line in zip(result.outlines, result.outlines[1:], strict=False)
        if title.startswith("__")
    }
    assert "TMPDIR" not in first_lines.pop("test_a_full_disk_that_the_test_has_injected")
    (line,) = set(first_lines.values())
    assert str(small) in line
    assert "TMPDIR" in line
