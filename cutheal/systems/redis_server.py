"""What `RedisSentinel` and `RedisCluster` have in common."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, ClassVar

from cutheal import Command, ExternalProgram, Node, Unreplicated
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.redis_cli import RedisCli
from cutheal.systems.ready_made import ReadyMade, as_text
from cutheal.systems.software import Installation, Software

SOFTWARE = Software(
    name="Redis",
    executables=["redis-server", "valkey-server"],
    install="apt install redis-server",
    oldest=(6, 2),
)

DEFAULTS = {"protected-mode": "no", "repl-diskless-sync-delay": 0}

REPLICATION_WITHIN_MS = 1000
"""How long a client waits for the replicas. The server measures this, so `speed=` shortens it."""


@dataclass(frozen=True)
class RedisServer(ReadyMade):
    """The base class of systems that consist of Redis or Valkey servers."""

    client_errors = ("redis:RedisError", "redis.exceptions:RedisClusterException", "valkey:ValkeyError")
    rejection = r">>> .*\n.*"
    needs_majority = False
    reserved: ClassVar[tuple[str, ...]] = (
        "port",
        "bind",
        "dir",
        "daemonize",
        "logfile",
        "replicaof",
        "slaveof",
        "requirepass",
    )

    def installation(self) -> Installation:
        return SOFTWARE.find(self.bin_dir)

    def _redis(self, command: Command, **options: Any) -> ExternalProgram:
        tool = self.installation().tool("redis-cli", "valkey-cli")
        return self._program(command, partial(RedisCli, tool), ready=_has_loaded, **options)


def as_options(settings: Mapping[str, Any]) -> list[str]:
    """Return settings for the command line, where they override a file that the server has rewritten."""
    options = []
    for name, value in {**DEFAULTS, **settings}.items():
        options += [f"--{name.lstrip('-')}", *(as_text(value, "yes", "no").split() or [""])]
    return options


def add_and_wait(replicas: int, client: Any, key: str, value: int) -> None:
    """Add an element with redis-py, and wait until all replicas have it, unless one is known to be away."""
    if client.info("replication")["connected_slaves"] < replicas:
        client.sadd(key, value)
        raise Unreplicated
    with client.pipeline(transaction=False) as pipeline:  # `WAIT` covers only its own connection.
        _, in_sync = pipeline.sadd(key, value).wait(replicas, REPLICATION_WITHIN_MS).execute()
    if in_sync < replicas:  # The server may be cut off, so the client has to look for the primary again.
        raise ServerError(f"{in_sync} of {replicas} replicas have acknowledged the write")


def replication_offsets(primary: Node, replicas: Iterable[Node]) -> dict[Node, int]:
    """Return how much of a primary's stream each server has. It is -1 for one that does not follow it yet."""
    stream = primary.api.info("replication")
    offsets = {primary: int(stream["master_repl_offset"])}
    for replica in replicas:
        seen = replica.api.info("replication")
        follows = seen.get("master_link_status") == "up" and seen["master_replid"] == stream["master_replid"]
        offsets[replica] = int(seen["master_repl_offset"]) if follows else -1
    return offsets


def _has_loaded(api: RedisCli) -> bool:
    return api.call("PING") == "PONG"
