"""The probe with which cuts are verified on the links to nodecore's Raft ports."""

import struct
from functools import cached_property
from hashlib import sha256
from typing import TYPE_CHECKING

from cutheal.execution.clock import monotonic
from cutheal.harness.network.proxies.verification.probe_protocols import ProbeProtocol

if TYPE_CHECKING:
    from cryptography.fernet import Fernet


class RaftHandshakeProbe(ProbeProtocol):
    """The first message on a Raft connection, with the probe's ID in place of the random session key.

    The target replies with its own key only if it could decrypt the message. A connection has one handshake.
    """

    reports_arrivals = True

    def __init__(self, secret: str) -> None:
        self._secret = secret

    def make_id(self, name: str) -> str:
        """Derive a 32-byte key from the name, in hexadecimal."""
        return sha256(name.encode()).hexdigest()

    def request(self, probe_id: str) -> bytes:
        """Return the encrypted key, prefixed with its length."""
        encrypted = self._fernet.encrypt_at_time(bytes.fromhex(probe_id), int(monotonic()))
        return struct.pack("<I", len(encrypted)) + encrypted

    @cached_property
    def _fernet(self) -> Fernet:
        from cryptography.fernet import Fernet  # noqa: PLC0415 - takes 65 ms, and only Raft needs it

        return Fernet(self._secret)
