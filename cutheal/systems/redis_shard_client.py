"""A client for Redis Cluster that sees the cluster as one node does."""

import re
from typing import Any

from cutheal import NodePlan, Refused

REDIRECT = re.compile(r"(MOVED )?\d+ (?P<host>\S+):(?P<port>\d+)")
"""Some versions of redis-py remove the first word."""


class ShardClient:
    """Sends each command to its own node first. The usual client would never read a replica."""

    def __init__(self, redis: Any, password: str | None, node: NodePlan) -> None:
        self._redis = redis
        self._password = password
        self._own_address = node.host, node.port
        self._connections: dict[tuple[str, int], Any] = {}

    def call(self, *words: str) -> Any:
        """Return the reply to a command about one key. Raises Refused for an error reply."""
        reply = self._send(self._own_address, words)
        if isinstance(reply, Exception) and (owner := REDIRECT.fullmatch(str(reply))):
            reply = self._send((owner["host"], int(owner["port"])), words)
        if isinstance(reply, Exception):
            raise Refused(f"{type(reply).__name__}: {reply}")
        return reply

    def close(self) -> None:
        """Close all connections."""
        for connection in self._connections.values():
            connection.close()

    def _send(self, address: tuple[str, int], words: tuple[str, ...]) -> Any:
        if address not in self._connections:
            no_retry = self._redis.retry.Retry(self._redis.backoff.NoBackoff(), 0)
            self._connections[address] = self._redis.Redis(
                *address, password=self._password, socket_timeout=2, retry=no_retry
            )
        # A replica would redirect reads too. redis-py may have reconnected, so each command needs this anew.
        with self._connections[address].pipeline(transaction=False) as pipeline:
            pipeline.execute_command("READONLY").execute_command(*words)
            return pipeline.execute(raise_on_error=False)[-1]
