"""Sends a request to a server, with its command-line tool or over a socket. Both have a timeout."""

import socket
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from io import BufferedRWPair
from pathlib import Path

from cutheal import Unreachable
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.environment import environment_for

TIMEOUT_REAL_S = 3.0
"""A server that is cut off may never respond. Waits repeat the request, so this can be short."""


def run_tool(argv: Sequence[str], address: str, stdin: str = "", env: Mapping[str, str] | None = None) -> str:
    """Return the output of a tool that talks to the server at an address. Raises ServerError, Unreachable."""
    tool = Path(argv[0]).name
    try:
        ran = subprocess.run(
            argv,
            input=stdin,
            capture_output=True,
            env={**environment_for(argv[:1]), **(env or {})},
            encoding="utf-8",
            errors="replace",
            timeout=TIMEOUT_REAL_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise Unreachable(f"{tool}: no response from {address} within {TIMEOUT_REAL_S:g} s") from None
    if ran.returncode:
        raise ServerError(f"{address}: {' '.join((ran.stderr or ran.stdout).split())}")
    return ran.stdout


@contextmanager
def connection(host: str, port: int) -> Iterator[BufferedRWPair]:
    """Yield a stream to a server. An I/O error in the block becomes `Unreachable`."""
    try:
        with (
            socket.create_connection((host, port), TIMEOUT_REAL_S) as opened,
            opened.makefile("rwb") as stream,
        ):
            yield stream
    except OSError as error:
        raise Unreachable(f"{host}:{port}: no response: {error}") from None


def send(stream: BufferedRWPair, message: bytes) -> None:
    """Send a message at once."""
    stream.write(message)
    stream.flush()


def receive(stream: BufferedRWPair, size_bytes: int) -> bytes:
    """Return exactly this many bytes. Raises ConnectionError."""
    received = stream.read(size_bytes)
    if len(received) < size_bytes:
        raise ConnectionError("the server closed the connection")
    return received
