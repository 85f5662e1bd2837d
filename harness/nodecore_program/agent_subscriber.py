"""The part of an agent's process that polls instance lists and receives UDP pushes.

Every push, and every polled list that differs from the previous one, becomes one line in the agent's log,
where the test reads it. No datagram, however malformed, ends the receiving thread.
"""

import gzip
import json
import selectors
import socket
import threading
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from http.client import HTTPException
from typing import Any
from urllib.parse import urlencode

from cutheal.harness.http.pool import ConnectionPool

HEADERS = {"User-Agent": "Nacos-Java-Client:v1.4.6"}
"""Servers push only to Java clients. The npm client of Nacos claims to be one for the same reason."""

LIST_PATH = "/nacos/v1/ns/instance/list"
HOST = "127.0.0.1"
DATAGRAM_BYTES_MAX = 65_535
GZIP_MAGIC = b"\x1f\x8b"

POLLS_PER_CACHE_PERIOD = 2
"""How often each server is polled while a list is valid, so that no subscription expires."""

LogEvent = Callable[[str, str, object], None]
"""Writes an event, a service's name and a detail to the agent's log."""


class Subscriber:
    """Polls the servers for instance lists, and receives each server's pushes on a separate socket.

    Args:
        servers: For each server's name, its HTTP address and the relay address to which it must push.
        log: Writes to the agent's log.
    """

    def __init__(self, servers: Mapping[str, tuple[str, str]], log: LogEvent) -> None:
        self._servers = servers
        self._log = log
        self._latest_hosts: dict[str, object] = {}
        self._lock = threading.Lock()
        self._sockets = {name: _udp_socket() for name in servers}

    @property
    def listening(self) -> dict[str, str]:
        """The address on which each server's pushes are received."""
        return {name: "{}:{}".format(*sock.getsockname()) for name, sock in self._sockets.items()}

    def close(self) -> None:
        """Close every socket."""
        for sock in self._sockets.values():
            sock.close()

    def receive(self) -> None:
        """Receive pushes and respond to probes. This never returns."""
        with selectors.DefaultSelector() as selector:
            for name, sock in self._sockets.items():
                selector.register(sock, selectors.EVENT_READ, name)
            while True:
                for key, _ in selector.select():
                    server = key.data
                    datagram, sender = self._sockets[server].recvfrom(DATAGRAM_BYTES_MAX)
                    response = self.answer(datagram, server)
                    if response is not None:
                        self._sockets[server].sendto(json.dumps(response).encode(), sender)

    def answer(self, datagram: bytes, server: str) -> dict[str, object] | None:
        """Handle a datagram from a server, and return the response to send, if any."""
        try:
            message = json.loads(gzip.decompress(datagram) if datagram.startswith(GZIP_MAGIC) else datagram)
            match message["type"]:
                case "dom":
                    self._record(json.loads(message["data"]), "push", server)
                    return {"type": "push-ack", "lastRefTime": str(message["lastRefTime"]), "data": ""}
                case "cutheal-probe":  # The receipt bypasses the relay, because the way back may be cut.
                    receipt = json.dumps({"type": "cutheal-seen", "id": message["id"]}).encode()
                    self._sockets[server].sendto(receipt, (HOST, message["port"]))
                    return {"type": "cutheal-probe", "id": message["id"]}
                case _:
                    self._log("not_understood", "", f"{server}: of type {message['type']!r}")
        except Exception as error:  # noqa: BLE001 - no datagram may end the thread
            self._log("not_understood", "", f"{server}: {type(error).__name__}: {error}")
        return None

    def poll(self, service: str, round_number: int, timeout_real_s: float) -> float | None:
        """Try the servers until one responds. Return the seconds until the next poll, or None if none did.

        Each round starts with the next server, which keeps the agent subscribed to all of them.
        """
        names = list(self._servers)
        start = round_number % len(names)
        for name in names[start:] + names[:start]:
            listing = self._fetch(name, service, timeout_real_s)
            if listing is not None:
                self._record(listing, "poll", name)
                cache_period_s = float(listing["cacheMillis"]) / 1000
                return cache_period_s / (POLLS_PER_CACHE_PERIOD * len(names))
        return None

    def _fetch(self, server: str, service: str, timeout_real_s: float) -> dict[str, Any] | None:
        address, push_address = self._servers[server]
        parameters = {"serviceName": service, "clientIP": HOST, "udpPort": push_address.rpartition(":")[2]}
        connection = ConnectionPool(address, timeout_real_s)
        with closing(connection), suppress(OSError, HTTPException, ValueError):
            response = connection.send("GET", f"{LIST_PATH}?{urlencode(parameters)}", HEADERS)
            if response.is_ok:
                return dict(json.loads(response.body))
        return None

    def _record(self, listing: Mapping[str, Any], how: str, server: str) -> None:
        service, hosts = str(listing["name"]), listing["hosts"]
        with self._lock:
            has_changed = self._latest_hosts.get(service) != hosts
            self._latest_hosts[service] = hosts
            if how == "push" or has_changed:
                self._log("sees", service, {"how": how, "node": server, "hosts": hosts})


def _udp_socket() -> socket.socket:
    sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    sock.bind((HOST, 0))
    return sock
