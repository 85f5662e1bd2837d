"""A Rust server on tokio and rustix, whose system calls are inlined into its own code, runs at speed 10."""

import shutil
import socket
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from cutheal import Command, ExternalProgram
from tests.machine.clocks.shim_support import needs_dilation

pytestmark = [needs_dilation, pytest.mark.slow]

SPEED = 10
CONNECTIONS = 8


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    if not shutil.which("cargo"):
        pytest.skip("needs cargo")
    target = tmp_path_factory.mktemp("rust_server")
    build = ["cargo", "build", "--quiet", "--locked", "--target-dir", target]
    subprocess.run(build, cwd=Path(__file__).with_name("rust_server"), check=True)
    return ExternalProgram(Command([str(target / "debug" / "rust_server")], port=7000, netns=True))


def test_server_answers_in_dilated_time(cluster_factory, server):
    node = cluster_factory(program=server, nodes=1, speed=SPEED)["s1"]
    with ExitStack() as stack:
        sockets = [socket.create_connection((node.host, node.port), 60) for _ in range(CONNECTIONS)]
        streams = [stack.enter_context(stack.enter_context(client).makefile("rw")) for client in sockets]
        for delay_ms in (1, 100, 10_000):
            started_s = time.monotonic()
            for stream in streams:
                print(delay_ms, file=stream, flush=True)
            waits_ms = [int(stream.readline()) for stream in streams]
            true_ms = (time.monotonic() - started_s) * 1000
            assert 2 * delay_ms <= min(waits_ms) <= max(waits_ms) <= true_ms * SPEED
    assert true_ms < 2 * delay_ms  # Without acceleration, the last round would take at least this long.
