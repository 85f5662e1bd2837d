"""The control channel of cutheal's helper processes: JSON Lines over TCP, one response per command.

The field `do` names the command. No input ends the process: an invalid line gets a response with `error`.
"""

import json
import socket
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.event_loop import READ, EventLoop, Listener
from cutheal.harness.machine.sockets.socket_paths import short_socket_path

BACKLOG = 1024
LINE_BYTES_MAX = 1 << 20
RESPONSE_TIMEOUT_S = 2.0
"""A helper process normally responds within milliseconds."""

CommandHandler = Callable[[Mapping[str, Any]], Mapping[str, object]]


class CommandServer:
    """The server side of the channel. It passes each command to `handler` and sends back the result."""

    def __init__(self, loop: EventLoop, address: tuple[str, int], handler: CommandHandler) -> None:
        self._loop = loop
        self._handler = handler
        Listener(loop, socket.create_server(address), self._accept)

    def _accept(self, connection: socket.socket, _address: object) -> None:
        buffer = bytearray()
        self._loop.watch(connection, READ, lambda _events: self._read(connection, buffer))

    def _read(self, connection: socket.socket, buffer: bytearray) -> None:
        try:
            data = connection.recv(LINE_BYTES_MAX)
        except OSError:
            data = b""
        buffer += data
        if not data or len(buffer) > LINE_BYTES_MAX:
            self._loop.drop(connection)
            return
        *lines, partial_line = bytes(buffer).split(b"\n")
        buffer[:] = partial_line
        for line in lines:
            response = json.dumps(self._execute(line))
            with suppress(OSError):  # the client has gone, which the next read notices
                connection.sendall(response.encode() + b"\n")

    def _execute(self, line: bytes) -> Mapping[str, object]:
        try:
            return self._handler(json.loads(line))
        except ValueError as error:  # its message is already written for the client
            return {"error": str(error)}
        except (KeyError, TypeError, AttributeError, RecursionError, OSError) as error:
            return {"error": f"{line.decode(errors='replace')}: {type(error).__name__}: {error}"}


def listen_unix(loop: EventLoop, path: str | Path, on_connection: Callable[[socket.socket], None]) -> None:
    """Listen on a Unix socket at this path, and pass each connection to `on_connection`."""
    listener = socket.socket(socket.AF_UNIX)
    with short_socket_path(path) as short_path:
        listener.bind(short_path)
    Path(path).chmod(0o600)  # Under root, other users can pass through the directory.
    listener.listen(BACKLOG)
    Listener(loop, listener, lambda connection, _address: on_connection(connection))


class CommandClient:
    """The client side of the channel. The constructor checks that the process responds.

    Each command uses a new connection, so that a late response cannot be mistaken for the next one.

    Example:
        status = CommandClient("127.0.0.1:4711").request(do="status")
    """

    def __init__(self, address: str, timeout_s: float = RESPONSE_TIMEOUT_S) -> None:
        self.address = address
        self._timeout_s = timeout_s
        self.request(do="status")

    def request(self, **command: object) -> dict[str, Any]:
        """Send one command and return the response.

        Raises:
            OSError: the process does not respond.
            ValueError: the process rejected the command, for example because a port is in use.
        """
        with socket.create_connection(socket_address(self.address), self._timeout_s) as connection:
            connection.sendall(json.dumps(command).encode() + b"\n")
            with connection.makefile("rb") as reader:
                line = reader.readline()
        if not line:
            raise ValueError(f"the process at {self.address} closed the connection without a response")
        response = json.loads(line)
        if "error" in response:
            raise ValueError(response["error"])
        return dict(response)
