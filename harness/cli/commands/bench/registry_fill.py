"""Bulk loading of instances into a nodecore cluster through its replication API."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from itertools import chain
from math import ceil

from cutheal.harness.cli.commands.bench.measuring import BenchRun
from cutheal.harness.cli.commands.bench.registry_load import (
    LONG_TIMEOUTS,
    PORT,
    instance_ip,
    send_all,
    service_name,
)
from cutheal.harness.cluster import Cluster
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.http.wire import http_request
from cutheal.harness.nodecore_program.client import IDENTITY_HEADER, grouped_name
from cutheal.harness.nodecore_program.ownership import owner_of

BASELINE_INSTANCES = 10
"""The number of instances in the small cluster that a large one is compared with."""

INSTANCES_PER_SERVICE = 10
SERVICES_PER_BATCH = 200
"""A batch is about 0.7 MB. A node accepts 8 MB, but serves no other request while it parses a batch."""

FILLING_CONNECTIONS = 2
FILL_TIMEOUT_S = 600.0
KEY_PREFIX = "com.alibaba.nacos.naming.iplist.ephemeral.public##"


@contextmanager
def filled_cluster(run: BenchRun, instances: int, **spec: object) -> Iterator[Cluster]:
    """Start a cluster and fill it. The keywords are those of the `cluster` mark."""
    with run.cluster(**spec) as cluster:
        fill(cluster, instances)
        yield cluster


def fill(cluster: Cluster, instances: int) -> None:
    """Load this many instances into every node, ten per service, and wait until each node counts them.

    The data is sent in replication batches (R12, R15), because single registrations would replicate a list
    once per instance. Each service goes to its owner first, because other nodes drop what the owner's
    checksums lack (R13).

    Raises:
        ConditionNotMet: A node refused a batch, or reports another count.
    """
    batches_by_owner = {node.address: list(_batches(cluster, node, instances)) for node in cluster.nodes}
    for address, batches in batches_by_owner.items():
        send_all(address, batches, FILLING_CONNECTIONS)
    for address in batches_by_owner:
        others = [batches for owner, batches in batches_by_owner.items() if owner != address]
        send_all(address, chain.from_iterable(others), FILLING_CONNECTIONS)
    for node in cluster.nodes:
        cluster.wait_until(partial(instance_count, node), instances, within_s=FILL_TIMEOUT_S)


def instance_count(node: Node) -> int:
    """Return the number of instances that a node reports in its metrics."""
    return int(node.api.get("/nacos/v1/ns/operator/metrics").json()["instanceCount"])


def instance_json_bytes() -> int:
    """Return the size of a typical instance as JSON."""
    body = _instance_body(99_999, grouped_name(service_name(9_999)))
    return len(json.dumps(body))


def _batches(cluster: Cluster, owner: Node, instances: int) -> Iterator[bytes]:
    """Yield the replication requests for all services of one owner."""
    ring = [node.address for node in cluster.nodes]
    headers = f"{IDENTITY_HEADER}: {owner.plan.identity}\r\nContent-Type: application/json\r\n"
    services = range(ceil(instances / INSTANCES_PER_SERVICE))
    owned = [number for number in services if owner_of(service_name(number), ring) == owner.address]
    for start in range(0, len(owned), SERVICES_PER_BATCH):
        data = dict(_datum(number, instances) for number in owned[start : start + SERVICES_PER_BATCH])
        yield http_request("PUT", "/nacos/v1/ns/distro/datum", json.dumps(data).encode(), "node", headers)


def _datum(number: int, instances: int) -> tuple[str, dict[str, object]]:
    """Return the key and the replicated record of one service, out of `instances` instances in total."""
    service = grouped_name(service_name(number))
    key = KEY_PREFIX + service
    first = number * INSTANCES_PER_SERVICE
    last = min(first + INSTANCES_PER_SERVICE, instances)
    listed = [_instance_body(instance, service) for instance in range(first, last)]
    return key, {"key": key, "value": {"instanceList": listed}, "timestamp": 1}


def _instance_body(number: int, service: str) -> dict[str, object]:
    address = instance_ip(number)
    return {
        "instanceId": f"{address}#{PORT}#DEFAULT#{service}",
        "ip": address,
        "port": PORT,
        "weight": 1.0,
        "healthy": True,
        "enabled": True,
        "ephemeral": True,
        "clusterName": "DEFAULT",
        "serviceName": service,
        "metadata": dict(LONG_TIMEOUTS),
    }
