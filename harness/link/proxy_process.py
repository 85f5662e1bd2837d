"""Starts the link proxy and sends it commands.

The proxy is a process of its own, so that it keeps forwarding while the test holds the GIL, freezes the
clock or patches the socket module.
"""

import select
import socket
import subprocess
import sys
from itertools import count
from multiprocessing.connection import Connection
from pathlib import Path
from threading import Lock
from typing import Any

from cutheal.harness.link.proxy.commands import Command
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied

ENTRY_MODULE = "cutheal.harness.link.proxy.main"

RESPONSE_TIMEOUT_S = 60
"""A crash is noticed at once. A proxy that is alive is this slow only on an overloaded machine."""

EXIT_TIMEOUT_S = 5


class ProxyProcess:
    """A running link proxy. Its methods may be called from any thread.

    Args:
        directory: where its Unix sockets go. The process removes it when it exits.
        drop_packets: False makes it behave as on a system that cannot drop packets.
        allowed_users: the further accounts that may connect to its links.
    """

    def __init__(
        self, directory: Path, *, drop_packets: bool = True, allowed_users: tuple[int, ...] = ()
    ) -> None:
        ours, theirs = socket.socketpair()
        with ours, theirs:
            # -P keeps the project's own modules from shadowing those that the proxy imports.
            argv = [sys.executable, "-P", "-m", ENTRY_MODULE, str(theirs.fileno()), str(directory)]
            argv.append(f"--allow-users={','.join(map(str, allowed_users))}")
            self._process = subprocess.Popen(
                argv if drop_packets else [*argv, "--no-packet-drop"],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
                start_new_session=True,  # Ctrl-C must not end it before the fixtures have healed their cuts
            )
            ours.setblocking(True)  # the test may have called socket.setdefaulttimeout()
            theirs.setblocking(True)
            self._control = Connection(ours.detach())
        self._numbers = count()
        self._lock = Lock()

    @property
    def pid(self) -> int:
        """The process ID."""
        return self._process.pid

    @property
    def is_running(self) -> bool:
        """Whether the process is alive."""
        return self._process.poll() is None

    def execute(self, command: Command) -> Any:
        """Run a command in the proxy and return its result, or raise the exception that it raised there.

        Raises:
            LinkServerDied: the proxy has exited or does not respond.
        """
        with self._lock:
            number = next(self._numbers)
            try:
                self._control.send((number, command))
                result = self._receive(number)
            except (EOFError, OSError) as error:
                what = "does not respond" if isinstance(error, TimeoutError) else "has exited"
                raise LinkServerDied(f"the proxy behind `link` (pid {self.pid}) {what}") from None
        if isinstance(result, Exception):
            raise result
        return result

    def close(self) -> None:
        """End the process, which closes all its connections."""
        self._control.close()
        self._process.kill()
        self._process.wait(EXIT_TIMEOUT_S)

    def _receive(self, wanted_number: int) -> object:
        poller = select.poll()
        poller.register(self._control, select.POLLIN)
        while poller.poll(RESPONSE_TIMEOUT_S * 1000):
            number, result = self._control.recv()
            # Any other result belongs to a command whose caller was interrupted.
            if number == wanted_number:
                return result
        raise TimeoutError
