"""The recorder as a program, and a client for it on the host `app`."""

import socket
import sys
from pathlib import Path

import pytest

from cutheal import Cluster, Command, ExternalProgram, LogLine, Node
from cutheal.harness.machine.logs.logs import Mark
from tests.cluster.triggers.recorder import PORT

SOURCE = Path(__file__).with_name("recorder.py").read_text()
RECORDER = ExternalProgram(
    Command(
        [sys.executable, "-S", "-c", SOURCE.replace("{", "{{").replace("}", "}}")], port=PORT, netns=True
    ),
    ready=LogLine("listening"),
    boot_real_s=60,
)
TIMEOUT_S = 30
SILENCE_S = 0.5
"""This is longer than TCP's retransmission timeout, so a retransmission has its chance to slip through."""


def connect(cluster: Cluster, target: str = "s1", kind: int = socket.SOCK_STREAM) -> socket.socket:
    with cluster.host("app").enter():
        client = socket.socket(socket.AF_INET, kind)
        client.settimeout(TIMEOUT_S)
        client.connect((cluster.host("app").address_of(target), PORT))
    if kind == socket.SOCK_STREAM:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return client


def request(client: socket.socket, text: str) -> bytes:
    client.sendall(f"{text}\n".encode())
    return client.recv(100)


def tell(node: Node, text: str) -> None:
    """Send a line on a connection that no fault affects."""
    with socket.create_connection((node.host, node.port), TIMEOUT_S) as client:
        client.sendall(f"{text}\n".encode())
        try:
            client.recv(100)
        except ConnectionResetError:  # The line has triggered a kill.
            return


def assert_silent(client: socket.socket) -> None:
    client.settimeout(SILENCE_S)
    with pytest.raises(TimeoutError):
        client.recv(100)
    client.settimeout(TIMEOUT_S)


def received(node: Node, mark: Mark | None = None) -> list[str]:
    """Return what a node has recorded."""
    return [line.removeprefix("got ") for line in node.log.lines(mark) if line.startswith("got ")]
