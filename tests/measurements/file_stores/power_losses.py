"""Cuts the power of libraries that keep files, and lists each kind of failure.

    tests/measurements/file_stores/install DIRECTORY
    FILE_STORES=DIRECTORY pytest tests/measurements/file_stores/power_losses.py -n 2

A library that promises no durability may lose its latest keys, but none that had reached the disk.
"""

import os
import time
from pathlib import Path

import pytest

from cutheal import Command, ExternalProgram, NodeDied, Unreachable

INSTALLED = Path(os.environ.get("FILE_STORES", "")).absolute()
PYTHON = [f"{INSTALLED}/venv/bin/python", str(Path(__file__).with_name("python_stores.py"))]
NODE = ["node", f"{INSTALLED}/node_stores.mjs"]
GO = [f"{INSTALLED}/go_stores"]
COMMANDS = {
    **dict.fromkeys(["zodb", "lmdb", "duckdb", "unqlite", "rocksdict", "diskcache"], PYTHON),
    **dict.fromkeys(["persist_queue", "pickledb", "mbox", "dulwich", "tantivy"], PYTHON),
    **dict.fromkeys(["lowdb", "conf", "nedb", "lokijs", "classic_level"], NODE),
    **dict.fromkeys(["bbolt", "buntdb", "badger", "goleveldb", "pogreb", "wal"], GO),
}
NOT_DURABLE = {"pickledb", "dulwich", "lowdb", "conf", "nedb", "lokijs"}

pytestmark = [
    pytest.mark.skipif("FILE_STORES" not in os.environ, reason="FILE_STORES is not set"),
    pytest.mark.timeout(1800),
    pytest.mark.parametrize("library", COMMANDS),
]


def value_of(key):
    return f"<{key}>" * 300


def start(cluster_factory, library):
    program = ExternalProgram(Command([*COMMANDS[library], library, "{port}"]), uses_only_links=True)
    return cluster_factory(program=program, nodes=1, disk=True)


def write(node, keys):
    """Return when each key was acknowledged."""
    acknowledged = {}
    for key in keys:
        node.api.put(f"/{key}", value_of(key)).raise_for_status()
        acknowledged[key] = time.monotonic()
    return acknowledged


def require_keys(cluster, promised):
    cluster.wait_ready(within_s=30)
    response = cluster["s1"].api.get("/")
    assert response.ok, response.text
    found = response.json()
    wrong = [key for key, value in found.items() if value != value_of(key)]
    assert not wrong, "a value is damaged"
    lost = promised - found.keys()
    assert not lost, "an old key is lost" if any(key.startswith("old") for key in lost) else "a key is lost"


def failures_at(cluster, points, acknowledged):
    failures = []
    for point in points:
        try:
            require_keys(cluster, {key for key, at in acknowledged.items() if at < point.time})
        except (AssertionError, NodeDied, Unreachable) as error:
            failures.append(f"{point}, in the state {point.state}: {str(error).splitlines()[0]}")
    return failures


def test_keys_survive_a_power_loss(cluster_factory, library):
    cluster = start(cluster_factory, library)
    node = cluster["s1"]
    old = write(node, ["old1", "old2", "old3"])
    node.disk.sync()
    with cluster.crash_points(power_loss=True) as points:
        new = write(node, [f"key{number}" for number in range(12)])
        node.api.post("/compact").raise_for_status()
        new |= write(node, [f"key{number}" for number in range(12, 15)])
    failures = failures_at(cluster, points, old if library in NOT_DURABLE else old | new)
    assert not failures, "\n".join([points.run.summary(), *failures])


def test_it_opens_after_a_power_loss_in_its_first_start(cluster_factory, library):
    cluster = start(cluster_factory, library)
    with cluster.crash_points(power_loss=True) as points:
        cluster["s1"].restart(wipe=True)
        cluster.wait_ready(within_s=30)
        new = write(cluster["s1"], ["key1"])
    failures = failures_at(cluster, points, {} if library in NOT_DURABLE else new)
    assert not failures, "\n".join([points.run.summary(), *failures])
