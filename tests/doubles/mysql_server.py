"""MySQL servers for health checks: a fake that refuses clients, and a real MariaDB if it is installed."""

import getpass
import shutil
import socket
import struct
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import wait_for
from tests.doubles.bound import bound

START_REAL_S = 60.0
"""The startup timeout, which allows for initializing an empty data directory on a loaded machine."""

MISSING = "MariaDB is not installed: apt-get install mariadb-server"


def mariadb_server() -> str | None:
    """Return the path of the server, or None if it is not installed."""
    return shutil.which("mariadbd", path="/usr/sbin:/usr/local/sbin:/usr/bin:/usr/local/bin")


def send_handshake(connection: socket.socket) -> None:
    body = b"\x0a" + b"8.0.36\x00" + struct.pack("<I", 7) + b"12345678\x00"
    body += struct.pack("<HBHH", 0xF7FF, 45, 2, 0x8000) + bytes([21]) + bytes(10) + b"123456789012\x00"
    connection.sendall(_packet(0, body + b"mysql_native_password\x00"))


def refusing(number: int, message: str) -> Callable[[socket.socket], None]:
    """Return a handler that sends the handshake and then this error."""

    def behave(connection: socket.socket) -> None:
        send_handshake(connection)
        connection.recv(4096)
        connection.sendall(_packet(2, b"\xff" + struct.pack("<H", number) + b"#28000" + message.encode()))

    return behave


@dataclass(frozen=True, slots=True)
class MariaDb:
    """A private server that accepts any login."""

    address: str
    process: subprocess.Popen[bytes]


@contextmanager
def running_mariadb(program: str, directory: Path) -> Iterator[MariaDb]:
    """Run a server on a reserved port in an empty directory, until the block or this process ends."""
    with Reservations() as ports:
        (address,) = ports.reserve(1)
        flags = {
            "datadir": directory / "data",
            "socket": directory / "socket",
            "pid-file": directory / "pid",
            "bind-address": "127.0.0.1",
            "port": address.rpartition(":")[2],
            "innodb-buffer-pool-size": "8M",
            "innodb-log-file-size": "4M",
            "performance-schema": "OFF",
        }
        (directory / "data").mkdir()
        argv = [program, "--no-defaults", "--skip-grant-tables", "--skip-networking=0", "--skip-log-bin"]
        argv += [f"--{name}={value}" for name, value in flags.items()]
        with (directory / "log").open("wb") as log:
            process = subprocess.Popen(bound([*argv, f"--user={getpass.getuser()}"]), stdout=log, stderr=log)
        try:
            wait_for("MariaDB listens", lambda: _listens(address, process, directory), bool, START_REAL_S)
            yield MariaDb(address, process)
        finally:
            process.kill()
            process.wait()


def _listens(address: str, process: subprocess.Popen[bytes], directory: Path) -> bool:
    assert process.poll() is None, (directory / "log").read_text()[-2000:]
    host, _, port = address.rpartition(":")
    with socket.socket() as connection:
        return connection.connect_ex((host, int(port))) == 0


def _packet(number: int, body: bytes) -> bytes:
    return struct.pack("<I", len(body))[:3] + bytes([number]) + body
