"""An HTTP server that dies, reloads or closes its port on request: `python moody_server.py HOST:PORT`."""

import os
import socket
import sys
import time
from signal import pause

ADDRESS = sys.argv[1].rpartition(":")[0], int(sys.argv[1].rpartition(":")[2])


def serve():
    """Respond with the PID until a path other than / is requested, and return that path."""
    with socket.create_server(ADDRESS) as listener:
        while True:
            connection, _ = listener.accept()
            with connection:
                if request := connection.recv(4096):
                    text = str(os.getpid())
                    connection.sendall(f"HTTP/1.0 200 OK\r\n\r\n{text}".encode())
            if request and (path := request.split()[1]) != b"/":
                return path


def burn(duration_s):
    until = time.monotonic() + duration_s
    while time.monotonic() < until:
        pass


while True:
    match serve():
        case b"/abort":
            os.abort()
        case b"/exit":
            sys.exit()
        case b"/close":
            pause()
        case b"/reload":  # A new process takes over, and is busy before it opens the port.
            if os.fork():
                sys.exit()
            burn(2)
