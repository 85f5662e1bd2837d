"""A client for Redis and Valkey that runs their command-line tool, except for what cutheal polls."""

import re
from collections.abc import Sequence
from contextlib import suppress
from io import BufferedRWPair

from cutheal import NodePlan
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.transport import connection, receive, run_tool, send

REPLICATION_WITHIN_MS = 2000
"""Each attempt waits for a new write, so a slow machine needs most of the connection's timeout for it."""


class RedisCli:
    """The `node.api` of `Redis`, `RedisSentinel` and `RedisCluster`.

    Example:
        node.api.call("SET", "color", "red")
        assert node.api.info("replication")["role"] == "master"
    """

    def __init__(self, tool: str, node: NodePlan, password: str | None = None, database: int = 0) -> None:
        self._env = {"REDISCLI_AUTH": password} if password else {}
        self._argv = [tool, "-h", node.host, "-p", str(node.port), "-n", str(database), "-e", "--raw"]
        self._address = node.address
        self._server = (node.host, node.port)
        self._log_in = [("AUTH", password)] if password else []
        if database:
            self._log_in.append(("SELECT", str(database)))

    def call(self, *words: object) -> str:
        """Send a command, and return the reply with one line for each element."""
        return run_tool([*self._argv, *map(str, words)], self._address, env=self._env).rstrip("\n")

    def info(self, section: str) -> dict[str, str]:
        """Return the fields of one section of `INFO`."""
        # This is polled during drills, where a tool's connection could be mistaken for a client's.
        [reply] = self._on_one_connection([("INFO", section)])
        return dict(re.findall(r"^(\w+):(.*?)\r$", reply, re.MULTILINE))

    def write(self, key: str, replicas: int = 0) -> None:
        """Set and delete a key, and wait until some replicas have done so too. Raises ServerError."""
        commands = [("SET", key, "written"), ("DEL", key)]
        if replicas:  # `WAIT` covers only the writes of its own connection.
            commands.append(("WAIT", str(replicas), str(REPLICATION_WITHIN_MS)))
        replies = self._on_one_connection(commands)
        if replicas and int(replies[-1]) < replicas:
            raise ServerError(f"{self._address}: {replies[-1]} of {replicas} replicas are in sync")

    def _on_one_connection(self, commands: Sequence[Sequence[str]]) -> list[str]:
        """Return the replies to some commands, none of which may be a list. Raises ServerError.

        For several commands, redis-cli 7.0 would first fetch 170 KB of help, which a slow server cannot send
        within the timeout.
        """
        with connection(*self._server) as stream:
            for words in self._log_in:
                with suppress(ServerError):  # A server may need no password. Otherwise the commands fail.
                    self._ask(stream, words)
            return [self._ask(stream, words) for words in commands]

    def _ask(self, stream: BufferedRWPair, words: Sequence[str]) -> str:
        send(stream, _encode(words))
        if not (line := stream.readline()):
            raise ConnectionError("the server closed the connection")
        kind, text = line[:1], line[1:].decode(errors="replace").rstrip()
        if kind == b"-":
            raise ServerError(f"{self._address}: {text}")
        if kind == b"$":
            return receive(stream, int(text) + len(b"\r\n")).decode(errors="replace")
        return text


def _encode(words: Sequence[str]) -> bytes:
    """Return a command in the Redis serialization protocol."""
    strings = (b"$%d\r\n%s\r\n" % (len(word), word) for word in map(str.encode, words))
    return b"*%d\r\n%s" % (len(words), b"".join(strings))
