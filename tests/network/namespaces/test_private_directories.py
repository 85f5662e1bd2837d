"""A node has its own /run, /dev/shm and perhaps /tmp, and still sees the test's files below them."""

import os
import sys
import tempfile
from pathlib import Path
from uuid import uuid4

import pytest

from cutheal import Command, ExternalProgram, LogLine, ProgramError
from tests.fixtures.conftest import InnerRun, inner, link_server

__all__ = ["inner", "link_server"]

SOCKET_SERVER = """
import contextlib, os, socket, sys
name, path = sys.argv[1:]
with contextlib.suppress(FileNotFoundError):
    os.unlink(path)
server = socket.create_server(path, family=socket.AF_UNIX)
print("bound")
while True:
    server.accept()[0].sendall(name.encode())
"""

SOCKET_CLIENT = """
import socket, sys
client = socket.socket(socket.AF_UNIX)
client.connect(sys.argv[1])
print(client.recv(9).decode())
"""


@pytest.mark.parametrize("options", [{}, {"disk": True, "speed": 2}], ids=["plain", "with a disk and speed"])
def test_each_node_with_a_private_tmp_reaches_its_own_socket(cluster_factory, tmp_path, options) -> None:
    path, script = f"/tmp/cutheal-test-{uuid4()}.sock", tmp_path / "server.py"
    script.write_text(SOCKET_SERVER)
    command = Command([sys.executable, str(script), "{name}", path], netns=True, private_tmp=True)
    cluster = cluster_factory(program=ExternalProgram(command, ready=LogLine("bound")), nodes=2, **options)
    try:
        answers = [
            cluster.host(name).run([sys.executable, "-c", SOCKET_CLIENT, path]) for name in ("s1", "s2")
        ]
        assert [answer.stdout.strip() for answer in answers] == ["s1", "s2"]
        assert not Path(path).exists()
    finally:
        Path(path).unlink(missing_ok=True)


def test_a_private_tmp_outlasts_a_restart_but_not_a_wipe(cluster_factory) -> None:
    path = Path(f"/tmp/cutheal-test-{uuid4()}")
    script = f"echo start >> {path} && cp {path} starts && echo copied; exec sleep 600"
    command = Command(["sh", "-c", script], netns=True, private_tmp=True, user="nobody")
    cluster = cluster_factory(program=ExternalProgram(command, ready=LogLine("copied")), nodes=1)
    try:
        for wipe, starts in ((False, 2), (True, 1)):
            cluster["s1"].restart(wipe=wipe)
            assert len((cluster["s1"].data_dir / "starts").read_text().split()) == starts
    finally:
        path.unlink(missing_ok=True)


def test_a_private_tmp_needs_namespace_mode() -> None:
    with pytest.raises(ProgramError, match="netns=True"):
        Command(["true"], private_tmp=True)


def test_shared_memory_is_private_to_a_node_and_ends_with_it(cluster_factory) -> None:
    segment = Path("/dev/shm", f"cutheal-test-{uuid4()}")
    script = f"mkdir {segment} && echo created; exec sleep 600"  # This fails if the name exists.
    program = ExternalProgram(Command(["sh", "-c", script], netns=True), ready=LogLine("created"))
    try:
        cluster_factory(program=program, nodes=2)["s1"].restart()
        assert not segment.exists()
    finally:
        if segment.exists():
            segment.rmdir()


@pytest.mark.parametrize("parent", ["/run", "/dev/shm"])
def test_nodes_see_a_tmpdir_below_a_private_directory(
    inner: InnerRun, monkeypatch: pytest.MonkeyPatch, parent: str
) -> None:
    writable = [path for path in (parent, f"{parent}/lock") if os.access(path, os.W_OK)]
    if not writable:
        pytest.skip(f"this user cannot write below {parent}")
    with tempfile.TemporaryDirectory(dir=writable[0]) as directory:
        Path(directory, "tmp").mkdir()
        Path(directory, "hidden").touch()
        Path(directory, "tmp", "greeting").write_text("hello\n")
        monkeypatch.setenv("TMPDIR", f"{directory}/tmp")
        result = inner(
            test="""
            from cutheal import Command, ExternalProgram, LogLine
            SCRIPT = "cat $TMPDIR/greeting > copy; cat copy; exec sleep 600"
            PROGRAM = ExternalProgram(Command(["sh", "-c", SCRIPT], netns=True), ready=LogLine("hello"))
            @pytest.mark.cluster(program=PROGRAM, nodes=1)
            def test_it(cluster):
                assert cluster["s1"].data_dir.is_relative_to(os.environ["TMPDIR"])
                assert (cluster["s1"].data_dir / "copy").exists()
                assert cluster.host("s1").run(["sh", "-c", "ls $TMPDIR/.."]).stdout.split() == ["tmp"]
            """
        )
        result.assert_outcomes(passed=1)
        assert [path.name for path in Path(directory, "tmp").iterdir()] == ["greeting"]
