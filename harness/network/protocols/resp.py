"""Parses RESP2 and RESP3, the protocol of Redis and Valkey."""

from cutheal.harness.network.protocols.byte_stream import Hasher, Reading
from cutheal.harness.network.protocols.commands import Command, CommandEffect, WireProtocol
from cutheal.harness.network.protocols.exchange import new_hasher
from cutheal.harness.network.protocols.parser import MessageParser

_WORDS_KEPT = 32
_WORD_BYTES_KEPT = 1024

_CONNECTION_VERBS = {
    CommandEffect.GOODBYE: "QUIT",
    CommandEffect.HANDSHAKE: "AUTH HELLO SELECT CLIENT READONLY READWRITE",
    CommandEffect.CONTROL: """
        MULTI EXEC DISCARD WATCH UNWATCH PING ECHO RESET ASKING WAIT WAITAOF SCRIPT MONITOR
        SUBSCRIBE PSUBSCRIBE SSUBSCRIBE UNSUBSCRIBE PUNSUBSCRIBE SUNSUBSCRIBE
    """,
    CommandEffect.READ: "INFO TIME",
}
_EFFECTS = {verb: effect for effect, verbs in _CONNECTION_VERBS.items() for verb in verbs.split()}
"""The commands that concern the connection or the server. Only the server knows which of the others write."""
_TRANSACTION_VERBS = ("MULTI", "EXEC", "DISCARD", "RESET")
_HAS_SUBCOMMAND = frozenset(
    ("ACL", "CLIENT", "CLUSTER", "CONFIG", "FUNCTION", "SCRIPT", "SENTINEL", "XGROUP", "XINFO")
)

_BLOBS = b"$!="
_ELEMENTS_PER_ENTRY = {ord("*"): 1, ord("~"): 1, ord(">"): 1, ord("%"): 2, ord("|"): 2}
_ATTRIBUTE = ord("|")
_SCALARS = b"+-:_#,("
_EMPTY_REPLIES = frozenset((b"_", b"$-1", b"*-1", b"*0", b"~0", b"%0"))
_SUBSCRIPTION_EVENTS = frozenset(
    prefix + event for prefix in (b"", b"p", b"s") for event in (b"message", b"subscribe", b"unsubscribe")
)


class RespParser(MessageParser[str]):
    """Follows a connection to Redis. Each owed reply is remembered with the verb of its command."""

    protocol = WireProtocol.REDIS
    _is_queueing = False

    @property
    def needs_more_to_execute(self) -> bool:
        """Whether a command is incomplete, or the client has sent MULTI but not EXEC."""
        return not self.is_request_complete or self._is_queueing

    def _read_request(self) -> Reading[bool]:
        hasher = new_hasher()
        words = yield from self._read_words(hasher)
        if not words:
            return True
        verb = _name(words[0])
        subcommand = _name(words[1]) if verb in _HAS_SUBCOMMAND and len(words) > 1 else None
        effect = _EFFECTS.get(verb, CommandEffect.UNKNOWN)
        self._exchange.add(Command(verb, subcommand, effect, hasher.digest(), tuple(words[1:])))
        self._expect(verb)
        if verb in ("MONITOR", "PSYNC", "SYNC") or (verb, subcommand) == ("CLIENT", "REPLY"):
            self.next_protocol = WireProtocol.UNKNOWN  # Replies no longer correspond to commands.
        elif verb.endswith("SUBSCRIBE"):
            self.is_subscribed = True
        elif verb in _TRANSACTION_VERBS:
            self._is_queueing = verb == "MULTI"
        return True

    def _read_words(self, hasher: Hasher) -> Reading[list[bytes]]:
        stream = self._requests
        line = yield from stream.until()
        if not line.startswith(b"*"):
            hasher.update(line)
            return line.split()[:_WORDS_KEPT]
        words: list[bytes] = []
        for _ in range(int(line[1:])):
            size_bytes = int((yield from stream.until())[1:])
            word = yield from stream.payload(size_bytes + 2, _WORD_BYTES_KEPT, hasher)
            if len(words) < _WORDS_KEPT:
                words.append(word[:size_bytes])
        return words

    def _read_reply(self) -> Reading[None]:
        header, first_blob = yield from self._read_value()
        if not self._owed or header[0] == _ATTRIBUTE:
            return
        exchange, verb = self._owed[0]
        is_event = self.is_subscribed and header.startswith(b"*") and first_blob in _SUBSCRIPTION_EVENTS
        if (is_event or header.startswith(b">")) and _name(first_blob) != verb:
            return  # The server pushed this by itself.
        if verb in _TRANSACTION_VERBS:
            self.is_in_transaction = verb == "MULTI"
        exchange.reply.is_error |= header[0] in b"-!"
        exchange.reply.is_empty = header in _EMPTY_REPLIES
        self._settle_oldest()

    def _read_value(self) -> Reading[tuple[bytes, bytes]]:
        """Read a value with all that is nested in it. Return its first line and its first blob string."""
        stream = self._replies
        header = first_blob = None
        unread_values = 1
        while unread_values:
            line = yield from stream.until()
            header = header or line
            unread_values -= 1
            if line[0] in _BLOBS:
                if (size_bytes := int(line[1:])) >= 0:
                    blob = yield from stream.payload(size_bytes + 2, _WORD_BYTES_KEPT)
                    first_blob = first_blob or blob[:size_bytes]
            elif line[0] in _ELEMENTS_PER_ENTRY:
                unread_values += max(0, int(line[1:])) * _ELEMENTS_PER_ENTRY[line[0]]
                if line[0] == _ATTRIBUTE and line is not header:
                    unread_values += 1  # An attribute precedes an element and does not count as one.
            elif line[0] not in _SCALARS:
                raise ValueError("unknown RESP type")
        return header or b"", first_blob or b""


def _name(word: bytes) -> str:
    name = word.decode("latin-1").upper()
    return name if name.isascii() and name.isprintable() else "?"
