"""Redis Cluster, or Valkey in cluster mode."""

import re
from binascii import crc_hqx
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Any, NamedTuple

from cutheal import REDIS, Clients, Command, ExternalProgram, HostPort, Node, NodePlan
from cutheal.systems.admin.errors import ServerError
from cutheal.systems.admin.redis_cli import RedisCli
from cutheal.systems.ready_made import (
    BRING_BACK,
    OWN_NAME,
    free_port,
)
from cutheal.systems.redis_server import (
    LOCKED_OUT,
    LOSS_IN_FAILOVER,
    LOSS_IN_RESTART,
    RedisServer,
    add_and_wait,
    replication_offsets,
)
from cutheal.systems.redis_shard_client import ShardClient
from cutheal.systems.settings import all_problems, is_on
from cutheal.systems.software import client_library

SLOTS = 16_384
SHARDS = 3
"""Only primaries vote, so a majority needs three of them."""

NO_QUORUM = "Redis Cluster replaces an empty primary only while the other two are connected"

ATOMIC_CONFIG_SINCE = (7, 2)
DAMAGED_CONFIG = (
    "Before version 7.2, Redis Cluster overwrites nodes.conf in place. A power loss can damage that file, "
    "and the node then refuses to start. No setting prevents that."
)


class Member(NamedTuple):
    """A line of `CLUSTER NODES`."""

    id: str
    flags: frozenset[str]
    primary_id: str
    slots: tuple[range, ...]

    def owns(self, slot: int) -> bool:
        """Return whether it is the primary of a slot."""
        return any(slot in slots for slots in self.slots)


@dataclass(frozen=True)
class RedisCluster(RedisServer):
    """Three Redis or Valkey primaries, each with a replica. Further nodes become further replicas.

    `settings` are those of redis.conf, and `config_file` is such a file. Each key has its own leader. See
    `ReadyMade` for the other arguments.

    It has the defaults of `Redis`. A switchover is a `CLUSTER FAILOVER`. A wiped primary stays down until its
    replica has taken over, or has found that it cannot. A replication check aims its faults at the primary
    and a replica of one shard.

    Example:
        @pytest.mark.cluster(program=RedisCluster(), speed=10)
        def test_failover(cluster):
            client = redis.RedisCluster.from_url(cluster.url)
            client.set("color", "red")
            cluster.fail_over(key="color")
    """

    nodes: int = 2 * SHARDS

    name = "Redis Cluster"
    fewest_nodes = 2 * SHARDS
    reserved = (*RedisServer.reserved, "cluster-enabled", "cluster-announce-ip", "cluster-announce-port")

    def _settings_problem(self) -> str | None:
        return all_problems(
            super()._settings_problem(), self._missing_replicas(self.nodes // SHARDS - 1, SHARDS)
        )

    def programs(self, prefix: str) -> Mapping[str, ExternalProgram]:
        port = free_port(6379)
        own = {"port": port, "cluster-enabled": True, "cluster-announce-ip": "{host}"}
        argv = [str(self.installation().server), "base.conf", *self._options(own, self.settings)]
        files = {"base.conf": self._base_file()}
        server = self._redis(
            Command(argv, files=files, netns=True, port=port), leader=_owns_key, timeout_s=15
        )
        return dict.fromkeys(self._names(prefix, "redis"), server)

    def url(self, addresses: Sequence[HostPort]) -> str:
        return f"redis://{self._userinfo()}{addresses[0]}"

    def primary_url(self, address: HostPort) -> None:
        """Each shard has its own primary, to which the servers redirect a client."""

    def _account_problem(self) -> str | None:
        return "database: a cluster has only database 0" if self.database else super()._account_problem()

    def hand_over(self, old: Node, others: Sequence[Node], key: str | None) -> bool:
        myself = _myself(_members(old.api))
        replicas = [node for node in others if _myself(_members(node.api)).primary_id == myself.id]
        if myself.slots and replicas:
            replicas[0].api.call("CLUSTER", "FAILOVER")
        return True

    def form(self, nodes: Sequence[Node]) -> str | None:
        views = {node: _members(node.api) for node in nodes}
        selves = {node: _myself(view) for node, view in views.items()}
        missing = (
            _assign_slots(views)
            or _introduce(views, selves)
            or _assign_replica(selves)
            or _disagreement(views, selves)
        )
        if missing is None:
            with self._giving_up_on(LOCKED_OUT):
                _sync_replicas(selves)
        return missing

    def write(self, leader: Node, others: Sequence[Node], key: str | None) -> None:
        myself = _myself(_members(leader.api))
        leader.api.write(_key_of(myself))
        for node in others:  # Clients may ask any node where the slots are.
            if not any(
                member.id == myself.id and member.slots == myself.slots for member in _members(node.api)
            ):
                raise ServerError(f"{node.name} does not yet send clients there")
            if "cluster_state:ok" not in node.api.call("CLUSTER", "INFO"):
                raise ServerError(f"{node.name} still considers the cluster down")

    def failover_problem(self, old: Node, others: Sequence[Node], key: str | None) -> str | None:
        if is_on(self._setting("cluster-replica-no-failover")):
            return "no replica takes over while cluster-replica-no-failover is on; remove that setting"
        replicas = _same_shard(old, others)
        if not replicas:
            return f"{old.name} has no replica that could take over; {BRING_BACK}"
        voters = [node for node in others if node not in replicas and _myself(_members(node.api)).slots]
        if 2 * len(voters) <= SHARDS:
            return f"only {len(voters)} of the {SHARDS} primaries could vote; {BRING_BACK}"
        return self._missing_replicas(len(replicas) - 1, SHARDS)

    def log_positions(self, leader: Node, others: Sequence[Node], key: str | None) -> Mapping[Node, int]:
        return replication_offsets(leader, _same_shard(leader, others))

    def after_wipe(self, node: Node, others: Sequence[Node]) -> None:
        """Keep a primary down while it can be replaced. With a new ID at its address, it never would be."""
        replicas = [
            other for other in others if other.api.info("replication").get("master_host") == node.host
        ]
        if any(map(_can_take_over, replicas)):
            raise ServerError(f"no replica has taken over from {node.name} yet")

    def default_key(self, nodes: Sequence[Node]) -> str:
        """Return a key of the first shard that has data, because an empty one's failover shows little."""
        selves = {node: _myself(_members(node.api)) for node in nodes}
        primaries = sorted(
            (node for node in nodes if selves[node].slots), key=lambda node: selves[node].slots[0].start
        )
        filled = (node for node in primaries if node.api.call("DBSIZE") != "0")
        return next((_key_of(selves[node]) for node in filled), OWN_NAME)

    def clients(self) -> Clients:
        redis = client_library("redis", "redis")

        def connect(node: NodePlan) -> Any:
            return redis.RedisCluster(
                node.host, node.port, password=self.password, socket_timeout=2, require_full_coverage=False
            )

        def add(cluster: Any, key: str, value: int) -> None:
            primary = cluster.get_redis_connection(cluster.get_node_from_key(key))
            add_and_wait(self.nodes // SHARDS - 1, primary, key, value)

        replicated = self._replicated(
            ShardClient.call,
            {"failover": LOSS_IN_FAILOVER, "restart": LOSS_IN_RESTART},
            damage=[DAMAGED_CONFIG] if self.installation().version < ATOMIC_CONFIG_SINCE else [],
            connect=partial(ShardClient, redis, self.password),
            ruled_out={"empty_node_meets_stale_node": NO_QUORUM},
        )
        return Clients(connect=connect, store={"set": {**REDIS["set"], "add": add}}, replicated=replicated)


def _same_shard(leader: Node, others: Sequence[Node]) -> list[Node]:
    """After a failover, a node of the shard may still follow the old primary, or believe that it is that."""
    view = _members(leader.api)
    other_shards = {member.id for member in view if member.slots} - {_myself(view).id}
    selves = {node: _myself(_members(node.api)) for node in others}
    return [
        node for node, member in selves.items() if other_shards.isdisjoint((member.id, member.primary_id))
    ]


def _can_take_over(replica: Node) -> bool:
    """Return whether a replica may stand for election, and still hears from a majority of the primaries."""
    view = _members(replica.api)
    myself = _myself(view)
    primaries = [member for member in view if member.slots and member.id != myself.primary_id]
    voters = [member for member in primaries if member.flags.isdisjoint(("fail", "fail?"))]
    return "nofailover" not in myself.flags and 2 * len(voters) > SHARDS


def _assign_slots(views: Mapping[Node, Sequence[Member]]) -> str | None:
    known = [member for view in views.values() for member in view]
    for shard, node in enumerate(list(views)[:SHARDS]):
        slots = range(shard * SLOTS // SHARDS, (shard + 1) * SLOTS // SHARDS)
        if not any(member.owns(slots[0]) for member in known):
            node.api.call("CLUSTER", "ADDSLOTS", *slots)
            return f"{node.name} has just got its slots"
    return None


def _introduce(views: Mapping[Node, Sequence[Member]], selves: Mapping[Node, Member]) -> str | None:
    """Make every node know exactly the others. A wiped node has a new ID, so its old one is forgotten."""
    nodes = {member.id: node for node, member in selves.items()}
    missing = None
    for node, view in views.items():
        if any("handshake" in member.flags for member in view):
            missing = f"{node.name} is meeting another node"
            continue
        for member in view:
            if member.id not in nodes:
                missing = f"{node.name} still lists a node that has been wiped"
                if not member.slots and member.id != selves[node].primary_id:  # Else a failover comes first.
                    node.api.call("CLUSTER", "FORGET", member.id)
        for unknown in nodes.keys() - {member.id for member in view}:
            missing = f"{node.name} does not know {nodes[unknown].name}"
            node.api.call("CLUSTER", "MEET", nodes[unknown].host, nodes[unknown].port)
    return missing


def _assign_replica(selves: Mapping[Node, Member]) -> str | None:
    idle = [node for node, member in selves.items() if "master" in member.flags and not member.slots]
    replicas = Counter(member.primary_id for member in selves.values())
    for node in idle:
        primary = min(
            (member for member in selves.values() if member.slots), key=lambda member: replicas[member.id]
        )
        node.api.call("CLUSTER", "REPLICATE", primary.id)
        replicas[primary.id] += 1
    return f"{idle[0].name} has just become a replica" if idle else None


def _disagreement(views: Mapping[Node, Sequence[Member]], selves: Mapping[Node, Member]) -> str | None:
    """Primaries vote only for a node that they know as a replica, so all must have the same picture."""
    for node, view in views.items():
        for other, truth in selves.items():
            seen = next(member for member in view if member.id == truth.id)
            if seen._replace(flags=seen.flags | {"myself"}) != truth:
                return f"{node.name} has an outdated view of {other.name}: {','.join(sorted(seen.flags))}"
    return None


def _sync_replicas(selves: Mapping[Node, Member]) -> None:
    replicas = Counter(member.primary_id for member in selves.values())
    for node, member in selves.items():
        if member.slots:
            node.api.write(_key_of(member), replicas[member.id])


def _members(api: RedisCli) -> list[Member]:
    members = []
    for line in api.call("CLUSTER", "NODES").splitlines():
        node_id, _address, flags, primary_id, _ping, _pong, _epoch, _link, *slots = line.split()
        bounds = [slot.split("-") for slot in slots if not slot.startswith("[")]  # Others are migrating.
        ranges = tuple(range(int(bound[0]), int(bound[-1]) + 1) for bound in bounds)
        members.append(Member(node_id, frozenset(flags.split(",")), primary_id, ranges))
    return members


def _myself(members: Sequence[Member]) -> Member:
    return next(member for member in members if "myself" in member.flags)


def _owns_key(api: RedisCli, key: str = OWN_NAME) -> bool:
    return _myself(_members(api)).owns(_slot_of(key))


def _slot_of(key: str) -> int:
    """Return a key's slot. If the key has a part in braces, only that counts."""
    tag = re.search(r"\{(.*?)\}", key)
    return crc_hqx((tag[1] if tag and tag[1] else key).encode(), 0) % SLOTS


def _key_of(primary: Member) -> str:
    """Return a key of cutheal's own in one of a primary's slots."""
    if not primary.slots:
        raise ServerError("the node has just lost its slots")
    return next(key for number in count() if primary.owns(_slot_of(key := f"{OWN_NAME}{number}")))
