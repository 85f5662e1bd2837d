"""Redis or Valkey with plain replication, and with cutheal in the role of its operator."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from cutheal import Clients, ExternalProgram, Node, NodePlan
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.either_mode import SOCKET_DIRECTORY, route
from cutheal.systems.members import count_replicas
from cutheal.systems.operated import READ_PRIMARY, Operated
from cutheal.systems.ready_made import OWN_NAME, Functions, free_port
from cutheal.systems.redis_server import (
    LOCKED_OUT,
    LOSS_IN_FAILOVER,
    RedisServer,
    add_and_wait,
    call_or_refuse,
    is_primary,
    read_from_primary,
    replication_offsets,
)
from cutheal.systems.settings import all_problems
from cutheal.systems.software import client_library

EMPTY_PRIMARY = (
    "a primary that returns empty and is copied by its replicas, because cutheal promotes a replica first; "
    "to test that, call kill() and restart() of the primary yourself"
)

START = f"""#!/bin/sh
{READ_PRIMARY}
[ -z "$primary" ] || set -- "$@" --replicaof "$primary" {{port}}
exec "$@"
"""

SOCKET = "redis"
ONLY_UNIX_SOCKET = ("--port", "0", "--unixsocket", f"{SOCKET_DIRECTORY}/{SOCKET}")

HOLD_MS = 120_000
"""The server is killed long before this, unless the operation takes a minute to reach its write."""


@dataclass(frozen=True)
class Redis(RedisServer, Operated):
    """A Redis or Valkey primary with one replica behind one address, as a managed service has them.

    `settings` are those of redis.conf. Only a failover or a drill promotes a replica. It takes the
    arguments of `ReadyMade`, and `config_file`, `user`, `password` and `database`.

    cutheal sets `protected-mode no`, because clients connect from other hosts, and `repl-diskless-sync-delay
    0`. In proxy mode, the servers listen on a Unix socket. An `include` in `settings` is followed, unless its
    path is relative or has a placeholder.

    A switchover is a `FAILOVER`. A node joins by starting as a replica, and leaves by stopping.

    A replication check sends no `WAIT`. Without `appendonly`, the store is not durable, so the restart at the
    end of the check spares the primary.

    Example:
        @pytest.mark.cluster(program=Redis())
        def test_the_counter_recovers(cluster):
            client = redis.from_url(cluster.primary_url)
            cluster.drill("kill", lambda: client.incr("visits"))
    """

    nodes: int = 2

    name = "Redis"

    def _is_reserved(self, name: str) -> bool:
        is_taken = not self._uses_namespaces and name == "unixsocket" and name in self.settings
        return is_taken or super()._is_reserved(name)

    def _settings_problem(self) -> str | None:
        return all_problems(super()._settings_problem(), self._missing_replicas(self.nodes - 1))

    def programs(self, prefix: str) -> Mapping[str, ExternalProgram]:
        names, port = self._names(prefix, "redis"), free_port(6379)
        # `FAILOVER` connects to the address that a replica announces.
        addresses = {"port": port, "replica-announce-ip": "{advertise.host}"}
        if not self._uses_namespaces:
            addresses |= {"bind": "{host}", "replica-announce-port": port}
        server = [
            str(self.installation().server),
            "base.conf",
            *self._options(addresses, self.settings),
            *(() if self._uses_namespaces else ONLY_UNIX_SOCKET),  # An included file may name the port too.
        ]
        command = self._command(
            server,
            files={"start": START, "base.conf": self._base_file()},
            env={"FIRST": names[0]},
            port=port,
            unix_socket=None if self._uses_namespaces else SOCKET,
        )
        return dict.fromkeys(
            names, self._redis(command, database=self._database, leader=is_primary, timeout_s=60)
        )

    def write(self, leader: Node, others: Sequence[Node], key: str | None) -> None:
        with self._giving_up_on(LOCKED_OUT):
            leader.api.write(OWN_NAME)

    def failover_problem(self, old: Node, others: Sequence[Node], key: str | None) -> str | None:
        return super().failover_problem(old, others, key) or self._missing_replicas(len(others) - 1)

    def hand_over(self, old: Node, others: Sequence[Node], key: str | None) -> bool:
        if self._is_primary(old):
            old.api.call("FAILOVER")  # It holds writes back until a replica has caught up.
        if not any(map(self._is_primary, others)):
            raise ServerError(f"{old.name} is still handing over")
        self._lead(others, old)
        return True

    def hold_writes(self, leader: Node) -> Callable[[], None]:
        hold = partial(leader.api.call, "CLIENT", "PAUSE", HOLD_MS, "WRITE")

        def apply_held_writes() -> None:
            leader.api.call("CLIENT", "UNPAUSE")
            hold()

        hold()
        return apply_held_writes

    def clients(self) -> Clients:
        redis = client_library("redis", "redis")

        def connect(node: NodePlan) -> Any:
            client = redis.Redis(node.host, node.port, self._database, self.password, socket_timeout=2)
            client.node_plan = node
            return client

        def add(client: Any, key: str, value: int) -> None:
            add_and_wait(count_replicas(client, self.nodes - 1), client, key, value)

        elements: Functions = {"add": add, "read": read_from_primary}
        # No replica copies an empty primary, because cutheal promotes one first.
        replicated = self._replicated(
            call_or_refuse,
            {"failover": LOSS_IN_FAILOVER},
            left_out=[] if self._appends else [EMPTY_PRIMARY],
        )
        return Clients(connect=connect, store={"set": elements}, replicated=replicated)

    def _is_primary(self, node: Node) -> bool:
        return is_primary(node.api)

    def _positions(self, primary: Node, replicas: Sequence[Node]) -> Mapping[Node, int]:
        return replication_offsets(primary, replicas)

    def _promote_best(self, replicas: Sequence[Node]) -> Node:
        best = max(replicas, key=lambda node: int(node.api.info("replication")["slave_repl_offset"]))
        best.api.call("REPLICAOF", "NO", "ONE")
        return best

    def _follow(self, replica: Node, primary: Node) -> None:
        replica.api.call("REPLICAOF", route(replica, primary), primary.port)

    def _depose(self, node: Node, primary: Node) -> None:
        if node.is_running:  # It fetches a new copy by itself if it needs one.
            self._follow(node, primary)
