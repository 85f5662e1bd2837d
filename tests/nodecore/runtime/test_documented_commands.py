"""Runs the shell commands with which the manual starts and queries a node."""

import json
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import wait_for
from tests.pages import page

TIMEOUT_REAL_S = 60.0


@contextmanager
def documented_node(name: str, heading: str) -> Iterator[list[str]]:
    """Start the node from a section of the manual on reserved ports, and yield the remaining commands."""
    with Reservations() as ports:
        client, raft, instance = (address.rpartition(":")[2] for address in ports.reserve(3))
        (block,) = re.findall(rf"## {heading}\n.*?```sh\n(.*?)```", page(name), re.DOTALL)
        text = re.sub(r"port=1\b", f"port={instance}", block.replace("8848", client).replace("7848", raft))
        start, *steps, end = text.replace(".venv/bin/python", shlex.quote(sys.executable)).splitlines()
        assert end == "kill %1"
        command = ["sh", "-c", f"exec {start.rstrip(' &')}"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as node:
            try:
                assert node.stdout is not None
                assert json.loads(node.stdout.readline())["client_url"].endswith(client)
                yield steps
            finally:
                node.terminate()
            assert node.wait(TIMEOUT_REAL_S) == 0


def run_shell(command: str) -> str:
    return subprocess.run(
        command, shell=True, capture_output=True, text=True, timeout=TIMEOUT_REAL_S, check=True
    ).stdout


@pytest.mark.requirement("R16")
def test_documented_curl_commands_register_list_and_deregister() -> None:
    with documented_node("nodecore/index.md", "Run a node") as (register, show, deregister):
        assert run_shell(register) == "ok"
        assert [host["ip"] for host in json.loads(run_shell(show))["hosts"]] == ["10.0.0.1"]
        assert run_shell(deregister) == "ok"
        assert json.loads(run_shell(show))["hosts"] == []


@pytest.mark.requirement("R19")
def test_documented_commands_register_a_persistent_instance() -> None:
    with documented_node("nodecore/raft.md", "Register a persistent instance") as (register, *steps, show):
        wait_for("a leader takes it", lambda: run_shell(register), "ok".__eq__, TIMEOUT_REAL_S)
        assert [run_shell(step) for step in steps] == ["ok"] * 2
        shown = json.loads(run_shell(show))
        assert (f"port={shown['port']}&" in register, shown["healthy"]) == (True, False), "its port is ours"
