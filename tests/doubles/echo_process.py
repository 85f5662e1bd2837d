"""An echo client and server in a separate process, so that its connections can be attributed to a pid.

It reads commands from stdin. `call ADDRESS` connects, sends a word, and prints the response or the name of
the error. `hold ADDRESS` also keeps the connection open, and `send ADDRESS` uses UDP. `listen` starts an echo
server and prints its address.
"""

import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

RESPONSE_TIMEOUT_REAL_S = 60.0
SILENCE_REAL_S = 0.3


class EchoProcess:
    """A test's handle to the process."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process
        self.pid = process.pid

    def ask(self, command: str, address: str) -> str:
        """Send a command and return the line that the process prints."""
        print(command, address, file=self._process.stdin, flush=True)
        return self._process.stdout.readline().strip()

    def listen(self) -> str:
        """Start the echo server and return its address."""
        return self.ask("listen", "")


@contextmanager
def echo_process() -> Iterator[EchoProcess]:
    # Run the file as a script, because importing its package takes longer than running it.
    command = [sys.executable, "-I", "-S", __file__]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        yield EchoProcess(process)
        process.stdin.close()


def main() -> None:
    udp_socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    udp_socket.bind(("127.0.0.1", 0))
    udp_socket.settimeout(SILENCE_REAL_S)
    held = []
    for line in sys.stdin:
        command, _, address = line.strip().partition(" ")
        if command == "listen":
            print(_listen(), flush=True)
            continue
        try:
            if command == "send":
                udp_socket.sendto(b"hello", _socket_address(address))
                response = udp_socket.recv(100)
            else:
                connection = socket.create_connection(_socket_address(address), RESPONSE_TIMEOUT_REAL_S)
                held.append(connection)
                connection.sendall(b"hello")
                response = connection.recv(100)
            print(response.decode() or "end", flush=True)
        except OSError as error:
            print(type(error).__name__, flush=True)
        if command == "call" and held:
            held.pop().close()


def _socket_address(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host, int(port)


def _listen() -> str:
    server = socket.create_server(("127.0.0.1", 0))
    threading.Thread(target=_accept_forever, args=(server,), daemon=True).start()
    return "{}:{}".format(*server.getsockname())


def _accept_forever(server: socket.socket) -> None:
    while True:
        threading.Thread(target=_echo_connection, args=(server.accept()[0],), daemon=True).start()


def _echo_connection(connection: socket.socket) -> None:
    with connection, suppress(OSError):
        while data := connection.recv(100):
            connection.sendall(data)


if __name__ == "__main__":
    main()
