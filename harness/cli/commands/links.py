"""`cutheal links serve`: run a standalone proxy with Toxiproxy's HTTP API until Ctrl-C.

The API already responds when its URL is printed, and the proxy never outlives this command.
"""

import argparse
import os
import signal
import socket
import subprocess
import sys
from functools import partial

from cutheal.harness.cli.commands.output import (
    ExitCode,
    add_allowed_users,
    add_integer_option,
    add_json,
    print_diagnostic,
    print_result,
)
from cutheal.harness.faults.cut import PORT_MAX
from cutheal.harness.machine.kernel.linux import arm_parent_death
from cutheal.harness.machine.sockets.allowed_users import Admission
from cutheal.harness.machine.sockets.gate import Gate
from cutheal.harness.machine.sockets.ports import HOST
from cutheal.harness.network.proxies.backends import (
    EMBEDDED,
    TOXIPROXY,
    find_server,
    server_argv,
    title,
    wait_ready,
)
from cutheal.harness.network.proxies.embedded import API_VERSION
from cutheal.harness.network.proxies.embedded import main as embedded
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied

PORT_DEFAULT = 8474
"""Toxiproxy's default API port."""

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGCHLD)
"""The signals that end the wait for Toxiproxy. They stay blocked until `sigwait`, so that none is missed."""


def add_command(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Register `cutheal links serve`."""
    parser = commands.add_parser(
        "links",
        help="run a standalone Toxiproxy-compatible proxy",
        description="Run a standalone proxy, for use by other programs or with toxiproxy-cli.",
    )
    parser.set_defaults(run=run)
    server = parser.add_subparsers(required=True, metavar="serve").add_parser(
        "serve",
        help="run the proxy until Ctrl-C",
        description="Run a proxy with Toxiproxy's HTTP API on loopback, until Ctrl-C or SIGTERM.",
    )
    server.add_argument(
        "--backend",
        choices=(EMBEDDED, TOXIPROXY),
        default=EMBEDDED,
        help="proxy backend (default: %(default)s)",
    )
    add_integer_option(
        server, "--port", "port of the HTTP API; 0 picks a free port", PORT_DEFAULT, least=0, most=PORT_MAX
    )
    server.add_argument(
        "--seed",
        type=int,
        metavar="N",
        help="random seed for toxics; embedded backend only (default: random)",
    )
    add_allowed_users(server)
    add_json(server)


def run(arguments: argparse.Namespace) -> int:
    """Serve until SIGINT or SIGTERM, and return the exit code."""
    try:
        listener = embedded.listen(f"{HOST}:{arguments.port}")
    except OSError as problem:
        reason = os.strerror(problem.errno or 0).lower()
        print_diagnostic(
            f"cannot listen on {HOST}:{arguments.port}: {reason}; use --port 0 to pick a free port"
        )
        return ExitCode.FAILED
    with listener:
        address = f"{HOST}:{listener.getsockname()[1]}"
        if arguments.backend == TOXIPROXY:
            return _serve_toxiproxy(arguments, listener, address)
        Gate.admission = Admission(arguments.allow_users)
        ready = partial(_print_banner, arguments, EMBEDDED, API_VERSION, address, os.getpid())
        return embedded.serve(listener, arguments.seed, ready)


def _serve_toxiproxy(arguments: argparse.Namespace, reservation: socket.socket, address: str) -> int:
    if arguments.seed is not None:
        print_diagnostic(
            f"--seed {arguments.seed}: Toxiproxy has no random seed; omit it or use --backend embedded"
        )
        return ExitCode.USAGE_ERROR
    argv = server_argv(find_server(), address)
    reservation.close()  # Binding it showed that the port is free. Now Toxiproxy needs the port.
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
    server = subprocess.Popen(
        argv,
        env={"LOG_LEVEL": "error", **os.environ},
        stdout=sys.stderr,
        preexec_fn=_prepare_child,  # noqa: PLW1509 - this process is single-threaded
    )
    try:
        api = wait_ready(address, pid=server.pid, interrupt=lambda: _raise_if_exited(server))
        _print_banner(arguments, TOXIPROXY, api.version, address, server.pid)
        api.close()
        while signal.sigwait(STOP_SIGNALS) == signal.SIGCHLD:  # Toxiproxy exited, or Ctrl-Z suspended it.
            _raise_if_exited(server)
        return ExitCode.OK
    finally:
        server.kill()
        server.wait()
        signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)


def _prepare_child() -> None:
    signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)
    arm_parent_death()


def _raise_if_exited(server: subprocess.Popen[bytes]) -> None:
    if server.poll() is not None:
        raise LinkServerDied(f"Toxiproxy (pid {server.pid}) exited with status {server.returncode}")


def _print_banner(arguments: argparse.Namespace, backend: str, version: str, address: str, pid: int) -> None:
    url = f"http://{address}"
    document = {"backend": backend, "version": version, "api": url, "pid": pid}
    print_result(
        arguments, document, f"links  {title(backend, version)}  {url}/proxies\nPress Ctrl-C to stop."
    )
    sys.stdout.flush()
