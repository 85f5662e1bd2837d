"""Collects the commands of one request and the replies to them."""

import hashlib
import os

from cutheal.harness.network.protocols.byte_stream import Hasher
from cutheal.harness.network.protocols.commands import Command, CommandEffect, Reply

COMMANDS_MAX = 100
LABELS_MAX = 12

_SALTED_HASH = hashlib.blake2b(digest_size=8, salt=os.urandom(16))
"""The salt is secret, so that nobody can guess a password from a digest in a report."""


def new_hasher(start: bytes = b"") -> Hasher:
    """Return a hash object for a digest that is comparable within this process."""
    hasher = _SALTED_HASH.copy()
    hasher.update(start)
    return hasher


class Exchange:
    """One request and its reply, as far as they have been parsed.

    Attributes:
        is_executing: It has a command that does more than to prepare or release an SQL statement.
        prepared_sql: The text of the prepared statements that it executes. No report contains it.
    """

    __slots__ = (
        "_hasher",
        "_labels",
        "commands",
        "effect",
        "expects_reply",
        "is_executing",
        "owed_replies",
        "prepared_sql",
        "reply",
    )

    def __init__(self) -> None:
        self.commands: list[Command] = []
        self.effect = CommandEffect.GOODBYE
        self.expects_reply = False
        self.is_executing = False
        self.owed_replies = 0
        self.prepared_sql: set[bytes] = set()
        self.reply = Reply()
        self._labels: dict[str, None] = {}
        self._hasher = _SALTED_HASH.copy()

    @property
    def label(self) -> str:
        """The distinct labels of the commands, in order."""
        return "+".join(self._labels)

    @property
    def digest(self) -> bytes:
        """A digest of all commands."""
        return self._hasher.digest()

    def add(self, command: Command, *, is_executing: bool = True) -> None:
        """Add the next command."""
        self.is_executing |= is_executing
        if len(self.commands) < COMMANDS_MAX:
            self.commands.append(command)
        if len(self._labels) < LABELS_MAX:
            self._labels[command.label] = None
        self.effect = max(self.effect, command.effect)
        self._hasher.update(command.digest)

    def set_last_digest(self, digest: bytes, body_bytes: int | None = None) -> None:
        """Complete a command that was added with an empty digest, before all of its payload had arrived."""
        if self.commands and not self.commands[-1].digest:
            self.commands[-1] = self.commands[-1]._replace(digest=digest, body_bytes=body_bytes)
        self._hasher.update(digest)
