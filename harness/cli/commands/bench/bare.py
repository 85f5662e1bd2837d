"""Bare waitress servers with a constant response, started like nodes: the baseline of `boot` and `api`."""

import logging
import socket
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from waitress.server import create_server

from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.launcher.launcher_client import Launcher
from cutheal.harness.machine.processes import Launch
from cutheal.harness.machine.processes.process import stop_processes
from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import wait_for

BODY = b"ok"
ANSWER_WITHIN_REAL_S = 10.0


@contextmanager
def bare_servers(launcher: Launcher, number: int) -> Iterator[list[str]]:
    """Start this many servers, and yield their addresses once all of them respond."""
    with Reservations() as ports:
        addresses = ports.reserve(number)
        launches = [
            Launch(
                name=f"bare-{address}",
                log_path=launcher.directory / "bare.log",
                argv=(address.rpartition(":")[2],),
                entry="cutheal.harness.cli.commands.bench.bare:main",
            )
            for address in addresses
        ]
        processes = launcher.spawn_all(launches)
        try:
            for address in addresses:
                wait_for(f"an answer of {address}", partial(_answers, address), bool, ANSWER_WITHIN_REAL_S)
            yield addresses
        finally:
            stop_processes(processes, ANSWER_WITHIN_REAL_S)


def _answers(address: str) -> bool:
    with suppress(OSError), socket.create_connection(socket_address(address), 1) as connection:
        connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
        return connection.recv(64).startswith(b"HTTP/1.")
    return False


def main(argv: Sequence[str]) -> int:
    """Serve the constant on 127.0.0.1 at the port `argv[0]` until killed."""
    # Otherwise every burst would cost the baseline a log line, which nodes do not write.
    logging.getLogger("waitress.queue").setLevel(logging.ERROR)
    create_server(_application, host="127.0.0.1", port=int(argv[0]), threads=4).run()
    return 0


def _application(_environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
    start_response("200 OK", [("Content-Length", str(len(BODY))), ("Content-Type", "text/plain")])
    return [BODY]
