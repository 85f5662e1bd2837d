"""A client for Redis and Valkey that runs their command-line tool."""

import re

from cutheal import NodePlan
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.transport import run_tool

REPLICATION_WITHIN_MS = 500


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

    def call(self, *words: object) -> str:
        """Send a command, and return the reply with one line for each element."""
        return run_tool([*self._argv, *map(str, words)], self._address, env=self._env).rstrip("\n")

    def info(self, section: str) -> dict[str, str]:
        """Return the fields of one section of `INFO`."""
        return dict(re.findall(r"^(\w+):(.*)$", self.call("INFO", section), re.MULTILINE))

    def write(self, key: str, replicas: int = 0) -> None:
        """Set and delete a key, and wait until some replicas have done so too. Raises ServerError."""
        commands = f"SET {key} written\nDEL {key}\n"
        if replicas:  # `WAIT` covers only the writes of its own connection.
            commands += f"WAIT {replicas} {REPLICATION_WITHIN_MS}\n"
        replies = run_tool(self._argv, self._address, commands, self._env).splitlines()
        if replies[:1] != ["OK"]:
            raise ServerError(f"{self._address}: {replies[0] if replies else 'no reply'}")
        if replicas and not (replies[-1].isdecimal() and int(replies[-1]) >= replicas):
            raise ServerError(f"{self._address}: {replies[-1]} of {replicas} replicas are in sync")
