"""Observes the three programs through their own protocols, so that no check relies on cutheal's records."""

import socket
import time
from email.utils import parsedate_to_datetime
from typing import Any

import redis
import requests

from cutheal import Cluster, Node
from tests.cluster.mixed.store import ping
from tests.cluster.mixed.system import NAMES, STORES

WITHIN_S = 120
SILENCE_S = 0.2
"""How long a request goes without a response before it counts as lost. A stall cannot make that fail."""


def http(node: Node, path: str, **body: str) -> requests.Response:
    url = f"http://{node.host}:{node.port}{path}"
    return requests.request("POST" if body else "GET", url, json=body or None, timeout=WITHIN_S)


def ask(store: Node, path: str) -> Any:
    return http(store, path).json()


def responds(node: Node, timeout_s: float = WITHIN_S) -> bool:
    return ping(node.name, (node.host, node.port), timeout_s)


def is_silent(node: Node) -> bool:
    """Return whether a node accepts a connection and does not respond, as a paused one does."""
    with socket.create_connection((node.host, node.port), WITHIN_S):
        return not responds(node, SILENCE_S)


def reaches(store: Node, target: str, timeout_s: float = WITHIN_S) -> bool:
    return ask(store, f"/reach/{target}/{timeout_s}")


def is_cut_off(cluster: Cluster, name: str) -> bool:
    """Return whether store2 cannot reach a node, although it reaches store3."""
    return not reaches(cluster["store2"], name, SILENCE_S) and reaches(cluster["store2"], "store3")


def clock_s(node: Node) -> float:
    if node.name == "cache":
        with redis.Redis(node.host, node.port) as client:
            return client.time()[0]
    return parsedate_to_datetime(http(node, "/version").headers["Date"]).timestamp()


def sync_real_s(node: Node) -> float:
    """Make a node write and sync something, and return how long that took."""
    began = time.monotonic()
    if node.name == "cache":
        with redis.Redis(node.host, node.port, socket_timeout=WITHIN_S) as client:
            client.save()
    elif node.name == "etcd":
        http(node, "/v3/kv/put", key="YQ==", value="YQ==").raise_for_status()
    else:
        assert ask(node, "/write/synced/sync") == 0
    return time.monotonic() - began


def wait_healthy(cluster: Cluster) -> None:
    """Wait until every node responds to the test and to store2, and store1 leads."""
    store2 = cluster["store2"]

    def problems() -> list[str]:
        if silent := [node.name for node in cluster.nodes if not responds(node, 1)]:
            return silent
        return [f"store2 -> {name}" for name in NAMES if name != "store2" and not reaches(store2, name, 1)]

    cluster.wait_until(problems, [], within_s=WITHIN_S)
    cluster.wait_until(lambda: cluster.leader(among=STORES), cluster["store1"], within_s=WITHIN_S)
    assert cluster.wait_leader(within_s=WITHIN_S, among=["etcd"]).name == "etcd"
