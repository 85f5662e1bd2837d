"""Redis or Valkey with Sentinel."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from hashlib import sha1
from typing import Any

from cutheal import Clients, Command, ExternalProgram, File, HostPort, Node, NodePlan
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.redis_cli import RedisCli
from cutheal.systems.ready_made import (
    BRING_BACK,
    OWN_NAME,
    Functions,
    free_port,
    host_of,
)
from cutheal.systems.redis_server import (
    LOCKED_OUT,
    LOSS_IN_FAILOVER,
    LOSS_IN_RESTART,
    SERVICE,
    RedisServer,
    add_and_wait,
    call_or_refuse,
    is_primary,
    read_from_primary,
    replication_offsets,
)
from cutheal.systems.settings import all_problems, as_text, comparable
from cutheal.systems.software import client_library

SENTINELS = 3

SENTINEL_DEFAULTS = {
    "down-after-milliseconds": 5000,
    "failover-timeout": 10_000,
    "parallel-syncs": 1,
    "quorum": 2,
}
"""With Redis's 30 s and 180 s, one split vote in a few dozen would delay a failover by six minutes."""

HOLD_WRITES_MS = 60_000

PROMOTING_COMMANDS = ("SLAVEOF", "CONFIG", "CLIENT", "EXEC")

LOSS_IN_WIPE = (
    "The replicas copy a primary that has lost its disk, if it returns before the failover. No setting "
    "prevents that, so keep such a server down until it has been replaced."
)

START_SERVER = """#!/bin/sh
# Sentinel has the servers rewrite this file, so that they keep their roles across a restart.
if [ ! -e redis.conf ] || [ "$(cksum < base.conf)" != "$(cat base.sum)" ]; then  # An upgrade changes it.
    [ ! -e redis.conf ] && role=$1 || role=$(grep '^replicaof ' redis.conf)
    (umask 077; echo "$role" | cat - base.conf > redis.conf; cksum < base.conf > base.sum)
fi
server=$2; shift 2
exec "$server" redis.conf "$@"
"""


@dataclass(frozen=True)
class RedisSentinel(RedisServer):
    """A Redis or Valkey primary with one replica, and three sentinels that monitor it as "mymaster".

    `settings` are those of redis.conf, and Sentinel's `down-after-milliseconds`, `failover-timeout`,
    `parallel-syncs` and `quorum`. `config_file` is the servers' redis.conf. `cluster.addresses` are the
    sentinels. See `ReadyMade` for the other arguments.

    Besides the defaults of `Redis`, cutheal sets `down-after-milliseconds 5000`, `failover-timeout 10000` and
    `quorum 2`. A split vote would otherwise delay a failover by six minutes. A switchover is a `SENTINEL
    FAILOVER`, while `CLIENT PAUSE` holds writes back.

    Example:
        @pytest.mark.cluster(program=RedisSentinel())
        def test_failover(cluster):
            client = redis.Sentinel(cluster.addresses).master_for("mymaster")
            client.set("color", "red")
            cluster.fail_over()
    """

    nodes: int = 2

    name = "Redis Sentinel"

    def _settings_problem(self) -> str | None:
        return all_problems(super()._settings_problem(), self._missing_replicas(self.nodes - 1))

    def _account_problem(self) -> str | None:
        if isinstance(self.password, str) and set(self.password) & set(" '\""):
            return "password: Sentinel stores it unquoted and could not restart; leave out spaces and quotes"
        return super()._account_problem()

    def programs(self, prefix: str) -> Mapping[str, ExternalProgram]:
        servers = self._names(prefix, "redis")
        sentinels = [f"{prefix}sentinel{number}" for number in range(1, SENTINELS + 1)]
        watching = {name: self._setting(name, default) for name, default in SENTINEL_DEFAULTS.items()}
        timeout_s = _as_seconds(watching["down-after-milliseconds"])
        programs = dict.fromkeys(
            servers,
            self._redis(
                self._server(servers), database=self._database, leader=is_primary, timeout_s=timeout_s
            ),
        )
        argv = [str(self.installation().server), "sentinel.conf", "--sentinel"]
        for name in sentinels:
            # A sentinel keeps its state in its configuration.
            text = _sentinel_config(name, sentinels, servers, watching) + self._account_lines(
                is_sentinel=True
            )
            config = File(text, mode=0o600, overwrite=False)
            command = Command(argv, files={"sentinel.conf": config}, netns=True, port=free_port(26379))
            programs[name] = self._redis(command, timeout_s=timeout_s, after=servers)
        return programs

    def _server(self, names: Sequence[str]) -> Command:
        port = free_port(6379)
        settings = {
            name: value
            for name, value in self.settings.items()
            if comparable(name) not in map(comparable, SENTINEL_DEFAULTS)
        }
        argv = [str(self.installation().server), *self._options({"port": port}, settings)]
        return Command(
            ["./start", f"replicaof {host_of(names[0])} {port}", *argv],
            argv_of={names[0]: ["./start", "", *argv]},
            files={"start": START_SERVER, "base.conf": self._base_file()},
            netns=True,
            port=port,
        )

    def serves_clients(self, node: str) -> bool:
        return node.rstrip("0123456789").endswith("sentinel")

    def url(self, addresses: Sequence[HostPort]) -> str:
        database = f"/{self._database}" if self._database else ""
        return f"redis+sentinel://{self._userinfo()}{','.join(map(str, addresses))}/{SERVICE}{database}"

    def form(self, nodes: Sequence[Node]) -> str | None:
        servers = [node for node in nodes if not self.serves_clients(node.name)]
        with self._giving_up_on(LOCKED_OUT):
            primaries = [node for node in servers if is_primary(node.api)]
            if len(primaries) != 1:
                return f"{len(primaries)} servers are primaries"
            primaries[0].api.write(OWN_NAME, replicas=len(servers) - 1)
        expected = {
            "MASTERS": ["master"],
            "REPLICAS": ["slave"] * (len(servers) - 1),
            "SENTINELS": ["sentinel"] * (SENTINELS - 1),
        }
        for sentinel in nodes[len(servers) :]:
            if sentinel.api.info("sentinel")["sentinel_tilt"] != "0":
                return f"{sentinel.name} is in TILT mode"
            for kind, healthy in expected.items():
                # master_down is a peer's last answer, which Valkey 9 keeps after the failover has ended.
                flags = [seen.replace(",master_down", "") for seen in _seen_by(sentinel, kind, "flags")]
                if flags != healthy:
                    return f"{sentinel.name} sees these {kind.lower()}: {flags}"
        return None

    def write(self, leader: Node, others: Sequence[Node], key: str | None) -> None:
        leader.api.write(OWN_NAME)
        for sentinel in (node for node in others if self.serves_clients(node.name)):
            # Clients may ask any sentinel, and one that is still busy reconfiguring names the old primary.
            if f"address={leader.address}," not in sentinel.api.info("sentinel")["master0"]:
                raise ServerError(f"{sentinel.name} does not yet send clients there")

    def failover_problem(self, old: Node, others: Sequence[Node], key: str | None) -> str | None:
        sentinels = [node for node in others if self.serves_clients(node.name)]
        replicas = [node for node in others if node not in sentinels]
        if 2 * len(sentinels) <= SENTINELS or not replicas:
            return f"it takes a replica, and a majority of the {SENTINELS} sentinels; {BRING_BACK}"
        if (quorum := min(_quorum_of(node.api) for node in sentinels)) > len(sentinels):
            remedy = BRING_BACK if quorum <= SENTINELS else f"set it to at most {SENTINELS}"
            return f"the quorum is {quorum}, but only {len(sentinels)} sentinels can vote; {remedy}"
        if all(node.api.info("replication").get("slave_priority") == "0" for node in replicas):
            return "Sentinel promotes no replica whose replica-priority is 0; set a higher one"
        for directive in self._directives("rename-command"):
            if directive.arguments and directive.arguments[0].upper() in PROMOTING_COMMANDS:
                return f"Sentinel needs {directive.arguments[0]} to promote a replica; remove rename-command"
        return self._missing_replicas(len(replicas) - 1)

    def log_positions(self, leader: Node, others: Sequence[Node], key: str | None) -> Mapping[Node, int]:
        return replication_offsets(leader, [node for node in others if not self.serves_clients(node.name)])

    def hand_over(self, old: Node, others: Sequence[Node], key: str | None) -> bool:
        """Sentinel leaves the old primary writable for a while, so its writes are held back."""
        replicas = [node for node in others if not self.serves_clients(node.name)]
        sentinels = [node for node in others if node not in replicas]
        new = next((node for node in replicas if is_primary(node.api)), None)
        if new is None:
            for sentinel in sentinels:  # Such a one would undo the promotion as soon as it saw it.
                seen = zip(
                    *(_seen_by(sentinel, "REPLICAS", field) for field in ("ip", "role-reported")),
                    strict=False,
                )
                if {(node.host, "master") for node in replicas}.intersection(seen):
                    raise ServerError(f"{sentinel.name} still takes a replica for the primary that it was")
            old.api.call("CLIENT", "PAUSE", HOLD_WRITES_MS, "WRITE")
            if len(set(replication_offsets(old, replicas).values())) == 1:
                sentinels[0].api.call("SENTINEL", "FAILOVER", SERVICE)
            raise ServerError("Sentinel has not promoted a replica yet")
        old.api.call("REPLICAOF", new.host, new.port)
        old.api.call("CONFIG", "REWRITE")
        old.api.call("CLIENT", "UNPAUSE")
        return True

    def clients(self) -> Clients:
        redis = client_library("redis", "redis")

        open_at = partial(redis.Redis, db=self._database, password=self.password, socket_timeout=2)

        def connect(sentinel: NodePlan) -> Any:
            found = redis.Redis(
                sentinel.host, sentinel.port, password=self.password, socket_timeout=1, retry=no_retry
            )
            with found:
                host, port = found.sentinel_get_master_addr_by_name(SERVICE)
            return open_at(host.decode() if isinstance(host, bytes) else host, port)

        no_retry = redis.retry.Retry(redis.backoff.NoBackoff(), 0)
        elements: Functions = {"add": partial(add_and_wait, self.nodes - 1), "read": read_from_primary}
        replicated = self._replicated(
            call_or_refuse,
            {"failover": LOSS_IN_FAILOVER, "restart": LOSS_IN_RESTART, "wipe": LOSS_IN_WIPE},
            connect=lambda server: open_at(server.host, server.port),
            holds_data=lambda name: not self.serves_clients(name),
        )
        return Clients(connect=connect, store={"set": elements}, replicated=replicated)


def _seen_by(sentinel: Node, kind: str, field: str) -> list[str]:
    """Return one field for each of the "MASTERS", "REPLICAS" or "SENTINELS" that a sentinel knows."""
    words = sentinel.api.call("SENTINEL", kind, *([] if kind == "MASTERS" else [SERVICE])).split("\n")
    return [value for name, value in zip(words[::2], words[1::2], strict=False) if name == field]


def _quorum_of(sentinel: RedisCli) -> int:
    words = sentinel.call("SENTINEL", "MASTERS").split("\n")
    return int(words[words.index("quorum") + 1])


def _as_seconds(milliseconds: object) -> float:
    """Convert a setting. The server gets to reject one that is not a number."""
    return max(1, int(str(milliseconds))) / 1000 if str(milliseconds).isdecimal() else 1.0


def _sentinel_config(
    name: str, sentinels: Sequence[str], servers: Sequence[str], settings: Mapping[str, Any]
) -> str:
    """Return a configuration that lists all nodes, so that no sentinel has to wait until it hears of them."""
    ids = {sentinel: sha1(sentinel.encode(), usedforsecurity=False).hexdigest() for sentinel in sentinels}
    port, own_port = free_port(6379), free_port(26379)
    directives = [
        f"monitor {SERVICE} {host_of(servers[0])} {port} {settings['quorum']}",
        f"myid {ids.pop(name)}",
    ]
    directives += [f"{key} {SERVICE} {as_text(value)}" for key, value in settings.items() if key != "quorum"]
    directives += [f"known-replica {SERVICE} {host_of(replica)} {port}" for replica in servers[1:]]
    directives += [f"known-sentinel {SERVICE} {host_of(other)} {own_port} {ids[other]}" for other in ids]
    return f"port {own_port}\nprotected-mode no\n" + "".join(f"sentinel {line}\n" for line in directives)
