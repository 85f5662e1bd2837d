"""Sends a request to a server, with its command-line tool or over a socket. Both have a timeout."""

import socket
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from io import BufferedRWPair
from pathlib import Path

import psutil

from cutheal import Unreachable
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.environment import environment_for

TIMEOUT_REAL_S = 3.0
"""A server that is cut off may never respond. Waits repeat the request, so this can be short."""

TOOL_LIMIT_REAL_S = 30.0
"""The limit for a tool's whole run, of which only its wait for the server counts toward the timeout."""

SAMPLE_PERIOD_REAL_S = 0.1


def run_tool(argv: Sequence[str], address: str, env: Mapping[str, str] | None = None) -> str:
    """Return the output of a tool that talks to the server at an address. Raises ServerError, Unreachable."""
    with subprocess.Popen(
        argv,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env={**environment_for(argv[:1]), **(env or {})},
        encoding="utf-8",
        errors="replace",
    ) as tool:
        try:
            output, errors = _wait_for_output(tool, Path(argv[0]).name, address)
        finally:
            tool.kill()
    if tool.returncode:
        raise ServerError(f"{address}: {' '.join((errors or output).split())}")
    return output


def _wait_for_output(tool: subprocess.Popen[str], name: str, address: str) -> tuple[str, str]:
    """Return a tool's stdout and stderr, unless it sleeps for the whole timeout. Raises Unreachable.

    A tool sleeps while it waits for its server. On a slow machine, loading it and waiting for a CPU can take
    longer than the timeout by themselves. If that counted, every repetition would fail in the same way.
    """
    samples_asleep = 0
    for _ in range(round(TOOL_LIMIT_REAL_S / SAMPLE_PERIOD_REAL_S)):
        with suppress(subprocess.TimeoutExpired):
            return tool.communicate(timeout=SAMPLE_PERIOD_REAL_S)
        samples_asleep += not _is_busy(tool.pid)
        if samples_asleep * SAMPLE_PERIOD_REAL_S >= TIMEOUT_REAL_S:
            raise Unreachable(f"{name}: no response from {address} within {TIMEOUT_REAL_S:g} s")
    raise Unreachable(
        f"{name}: still busy with a request to {address} after {TOOL_LIMIT_REAL_S:g} s; "
        "this machine may be overloaded, so run fewer tests at once"
    )


def _is_busy(pid: int) -> bool:
    """Return whether a process is running, or is waiting for a CPU or a disk."""
    try:
        return psutil.Process(pid).status() in (psutil.STATUS_RUNNING, psutil.STATUS_DISK_SLEEP)
    except psutil.Error:
        return False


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
