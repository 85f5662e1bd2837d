"""A shop that stores orders in Redis with two replicas, and trusts the primary's acknowledgment alone."""

import redis

from cutheal import Command, ExternalProgram

LISTEN = ["--port", "{port}", "--bind", "{host}"]
PRIMARY = ["redis-server", *LISTEN, "--dir", "{data_dir}", "--save", "", "--repl-diskless-sync-delay", "0"]
REPLICA = [*PRIMARY, "--replicaof", "{links[s1].host} {links[s1].port}"]


def is_replicating(api):
    replication = api.info("replication")
    return replication["role"] == "master" or replication["master_link_status"] == "up"


REDIS = ExternalProgram(
    Command(REPLICA, argv_of={"s1": PRIMARY}),
    connect=lambda node: redis.Redis(node.host, node.port, decode_responses=True),
    ready=is_replicating,
)


def place_order(cluster, order):
    return cluster["s1"].api.set(order, "ordered")


def fail_over(cluster):
    """Promote s2 if it has lost its link to the primary, as Redis Sentinel would."""
    if not is_replicating(cluster["s2"].api):
        cluster["s2"].api.replicaof("NO", "ONE")


def stored_orders(cluster):
    was_promoted = cluster["s2"].api.info("replication")["role"] == "master"
    return set(cluster["s2" if was_promoted else "s1"].api.scan_iter())
