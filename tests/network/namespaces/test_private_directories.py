"""A node has its own /run and /dev/shm, and still sees the test's files if they are below one of them."""

import os
import tempfile
from pathlib import Path
from uuid import uuid4

import pytest

from cutheal import Command, ExternalProgram, LogLine
from tests.fixtures.conftest import InnerRun, inner, link_server

__all__ = ["inner", "link_server"]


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
