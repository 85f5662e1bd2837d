"""Verifies that interception works on this machine, by intercepting a real request of a real process."""

import socket
import subprocess
import sys
from functools import cache
from pathlib import Path

from cutheal.harness.machine.platforms import why_linux_is_needed
from cutheal.harness.sweep.interception.errors import InterceptionUnavailable
from cutheal.harness.sweep.interception.interceptor import Interceptor

TIMEOUT_S = 60.0

_CLIENT = """
import _socket, sys
client = _socket.socket()
client.connect(("127.0.0.1", int(sys.argv[1])))
client.send(b"self-check")
"""
_YAMA_SCOPE = Path("/proc/sys/kernel/yama/ptrace_scope")


@cache
def check_interception() -> None:
    """Return if connections can be intercepted. A success is remembered.

    Raises:
        InterceptionUnavailable: They cannot, for the reason in the message.
    """
    if problem := why_linux_is_needed("the sweep"):
        raise InterceptionUnavailable(problem)
    try:
        with Interceptor() as interceptor:
            cause = _find_problem(interceptor)
    except (OSError, subprocess.TimeoutExpired) as error:
        cause = f"the self-check failed: {error}"
    if cause is not None:
        raise InterceptionUnavailable(f"cannot intercept connections: {cause}")


def _find_problem(interceptor: Interceptor) -> str | None:
    proxy = interceptor.proxy
    with socket.create_server(("127.0.0.1", 0)) as server:
        command = [sys.executable, "-I", "-S", "-c", _CLIENT, str(server.getsockname()[1])]
        with interceptor.start(
            command, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
        ) as client:
            try:
                _, error_output = client.communicate(timeout=TIMEOUT_S)
            finally:
                client.kill()
        if interceptor.take_requests():
            return None
    if client.returncode:
        last_line = error_output.strip().rpartition("\n")[2]
        return f"a test connection on loopback failed: {last_line or client.returncode}"
    if isinstance(proxy.last_failure, PermissionError):
        return _permission_advice()
    reasons = [record.bypass_reason for record in interceptor.servers()]
    cause = proxy.last_failure or next(iter(reasons), "the filter reported no call")
    return f"a test connection was not redirected: {cause}"


def _permission_advice() -> str:
    scope = _YAMA_SCOPE.read_text().strip() if _YAMA_SCOPE.exists() else "0"
    if scope in ("2", "3"):
        return f"kernel.yama.ptrace_scope is {scope}, and reading a child's memory needs 0 or 1"
    return "a security policy forbids reading the memory of a child process (/proc/PID/mem)"
