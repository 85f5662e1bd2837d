"""A Redis client with one pooled connection, whose error handling can be switched off piece by piece."""

import select
import socket

from shop.clients import REDIS_PORT

TIMEOUT_REAL_S = 1.2


class EchoClient:
    def __init__(self, *, timeout_s=TIMEOUT_REAL_S, checks_idle=True, closes_after=(OSError,)):
        self._timeout_s = timeout_s
        self._checks_idle = checks_idle
        self._closes_after = closes_after
        self._socket = None

    def echo(self, word):
        if self._socket and self._checks_idle and select.select([self._socket], [], [], 0)[0]:
            self._close()
        if self._socket is None:
            self._socket = socket.create_connection(("127.0.0.1", REDIS_PORT), self._timeout_s)
        try:
            return self._call(word)
        except self._closes_after:
            self._close()
            raise

    def _call(self, word):
        self._socket.sendall(f"*2\r\n$4\r\nECHO\r\n${len(word)}\r\n{word}\r\n".encode())
        reply = self._socket.recv(4096)
        if not reply:
            raise ConnectionResetError
        return reply.split(b"\r\n")[1].decode()

    def _close(self):
        self._socket.close()
        self._socket = None


correct = EchoClient()
without_timeout = EchoClient(timeout_s=None)
without_idle_check = EchoClient(checks_idle=False)
keeping_timed_out_connection = EchoClient(closes_after=(ConnectionError,))
never_reconnecting = EchoClient(checks_idle=False, closes_after=(TimeoutError,))
