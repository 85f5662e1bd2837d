"""Parses memcached's text protocol, including the meta commands, and its binary protocol."""

import re
import struct

from cutheal.harness.network.protocols.byte_stream import Reading
from cutheal.harness.network.protocols.commands import Command, CommandEffect, WireProtocol
from cutheal.harness.network.protocols.exchange import new_hasher
from cutheal.harness.network.protocols.parser import MessageParser

_VERBS_BY_EFFECT = {
    CommandEffect.GOODBYE: "QUIT",
    CommandEffect.HANDSHAKE: "AUTH",
    CommandEffect.CONTROL: "VERSION VERBOSITY NOOP MN",
    CommandEffect.READ: "GET GETS STATS MG",
    CommandEffect.WRITE: """
        SET ADD REPLACE CAS DELETE TOUCH GAT GATS FLUSH_ALL INCR DECR APPEND PREPEND MS MD MA
    """,
}
_EFFECTS = {verb: effect for effect, verbs in _VERBS_BY_EFFECT.items() for verb in verbs.split()}

_TEXT_COMMAND = re.compile(
    rb"(?:set|add|replace|append|prepend|cas) \S+ \d+ -?\d+ \d+|(?:incr|decr|touch|ms) \S+ -?\d+"
    rb"|(?:gets?|gats?|delete|m[gda]) [ -~]+\r\n|(?:version|stats|flush_all|mn)\b[ -~]*\r\n"
)
_LENGTH_POSITIONS = {**dict.fromkeys(("SET", "ADD", "REPLACE", "APPEND", "PREPEND", "CAS"), 4), "MS": 2}
_MISSES = (b"NOT_FOUND", b"NOT_STORED", b"EXISTS", b"EN", b"NF", b"NS", b"EX")

_BINARY_HEADER = struct.Struct("!BBHBxHI12x")
"""The magic byte, the opcode, the lengths of key and extras, a response's status, and the body's length."""
_BINARY_REQUEST, _BINARY_RESPONSE = 0x80, 0x81
_BINARY_MISSES = (1, 2, 5)
_OPCODES = {
    **dict(enumerate(("GET", "SET", "ADD", "REPLACE", "DELETE", "INCR", "DECR", "QUIT", "FLUSH_ALL"))),
    0x0A: "NOOP",
    0x0B: "VERSION",
    0x0C: "GET",
    0x0E: "APPEND",
    0x0F: "PREPEND",
    0x10: "STATS",
    0x1C: "TOUCH",
    0x1D: "GAT",
    0x20: "AUTH",
    0x21: "AUTH",
    0x22: "AUTH",
}
_QUIET_OPCODES = {
    **dict(enumerate(("SET", "ADD", "REPLACE", "DELETE", "INCR", "DECR", "QUIT", "FLUSH_ALL"), start=0x11)),
    0x09: "GET",
    0x0D: "GET",
    0x19: "APPEND",
    0x1A: "PREPEND",
    0x1E: "GAT",
}


def starts_memcached_text(data: bytes) -> bool:
    """Return whether a client's first bytes are a command of the text protocol."""
    return _TEXT_COMMAND.match(data) is not None


def starts_memcached_binary(data: bytes) -> bool:
    """Return whether a client's first bytes are a command of the binary protocol."""
    if len(data) < _BINARY_HEADER.size or data[0] != _BINARY_REQUEST:
        return False
    return data[1] in _OPCODES | _QUIET_OPCODES and data[5:8] == bytes(3)


class MemcachedTextParser(MessageParser[str]):
    """Follows a connection that uses the text protocol."""

    protocol = WireProtocol.MEMCACHED

    def _read_request(self) -> Reading[bool]:
        line = yield from self._requests.until()
        words = line.split()
        verb = words[0].decode().upper()
        if verb not in _EFFECTS:
            raise ValueError("unknown memcached command")
        hasher = new_hasher(line)
        if verb in _LENGTH_POSITIONS:
            yield from self._requests.payload(int(words[_LENGTH_POSITIONS[verb]]) + 2, 0, hasher)
        self._exchange.add(Command(verb, None, _EFFECTS[verb], hasher.digest(), tuple(words[1:2])))
        if len(verb) == 2 and b"q" in words[2:]:
            self.next_protocol = WireProtocol.UNKNOWN  # A quiet meta command may or may not get a reply.
        elif words[-1] != b"noreply" and verb != "QUIT":
            self._expect(verb)
        return True

    def _read_reply(self) -> Reading[None]:
        words = (yield from self._replies.until()).split()
        is_empty = words[0] == b"END" or words[0] in _MISSES
        while words[0] in (b"VALUE", b"STAT"):
            if words[0] == b"VALUE":
                yield from self._replies.payload(int(words[3]) + 2)
            words = (yield from self._replies.until()).split()
        if words[0] == b"VA":
            yield from self._replies.payload(int(words[1]) + 2)
        if self._owed:
            exchange, _ = self._owed[0]
            exchange.reply.is_error |= words[0].endswith(b"ERROR")
            exchange.reply.is_empty = is_empty
            self._settle_oldest()


class MemcachedBinaryParser(MessageParser[int]):
    """Follows a connection that uses the binary protocol. Each owed reply is remembered with its opcode."""

    protocol = WireProtocol.MEMCACHED

    def _read_request(self) -> Reading[bool]:
        header = yield from self._requests.exactly(_BINARY_HEADER.size)
        magic, opcode, key_bytes, extras_bytes, _, size_bytes = _BINARY_HEADER.unpack(header)
        verb = _OPCODES.get(opcode) or _QUIET_OPCODES.get(opcode)
        if magic != _BINARY_REQUEST or verb is None:
            raise ValueError("unknown memcached command")
        hasher = new_hasher(verb.encode())
        start = yield from self._requests.payload(size_bytes, extras_bytes + key_bytes, hasher)
        self._exchange.add(Command(verb, None, _EFFECTS[verb], hasher.digest(), (start[extras_bytes:],)))
        if opcode in _OPCODES:
            self._expect(opcode)
        return True

    def _read_reply(self) -> Reading[None]:
        header = yield from self._replies.exactly(_BINARY_HEADER.size)
        magic, opcode, _, _, status, size_bytes = _BINARY_HEADER.unpack(header)
        if magic != _BINARY_RESPONSE:
            raise ValueError("malformed memcached response")
        yield from self._replies.payload(size_bytes)
        has_more_statistics = _OPCODES.get(opcode) == "STATS" and size_bytes and not status
        if self._owed and self._owed[0][1] == opcode and not has_more_statistics:
            exchange, _ = self._owed[0]
            exchange.reply.is_empty = status in _BINARY_MISSES
            exchange.reply.is_error |= bool(status) and status not in _BINARY_MISSES
            self._settle_oldest()
