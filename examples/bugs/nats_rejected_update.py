"""NATS rejects an update of a key-value bucket with `wrong last sequence`, although it has stored it.

Needs NATS 2.15 on PATH, and `pip install nats-py`. Both tests are expected to fail, the
first only under some of the schedules that `cutheal explore` tries.
"""

import asyncio
import json
from contextlib import AsyncExitStack
from functools import partial

import pytest

from cutheal import Refused, WorkloadPlan
from cutheal.systems import Nats

nats = pytest.importorskip("nats")

pytestmark = pytest.mark.cluster(program=Nats())


async def connect(node):
    client = nats.NATS()
    try:
        await client.connect(f"nats://{node.address}", connect_timeout=1, allow_reconnect=False)
    except BaseException:
        await client.close()  # otherwise its socket stays open
        raise
    return client


async def setup(client, keys):
    bucket = await client.jetstream().create_key_value(bucket="shop", replicas=3)
    for key in keys:
        await bucket.put(key, b"[]")


async def add(client, key, element):
    bucket = await client.jetstream(timeout=2).key_value("shop")
    entry = await bucket.get(key)
    try:
        await bucket.update(key, json.dumps([*json.loads(entry.value), element]).encode(), entry.revision)
    except nats.js.errors.KeyWrongLastSequenceError as error:
        raise Refused(error.description) from None


async def read(client, key):
    bucket = await client.jetstream(timeout=2).key_value("shop")
    return json.loads((await bucket.get(key)).value)


def test_no_rejected_update_is_stored_under_random_faults(cluster):
    plan = WorkloadPlan(clients=6, keys=["a", "b", "c"], mix={"add": 1}, think_real_s=0.01)
    clients = cluster.check("set", plan=plan, connect=connect, setup=setup, add=add, read=read)
    with clients, cluster.nemesis(for_s=40, dwell_s=8):
        pass


def wait_for_bucket_leader(cluster, marks):
    def elected():
        return [node for node, mark in marks.items() if "new stream leader" in node.log.since(mark)]

    return cluster.wait_until(elected, bool, within_s=60)[0]


async def update_under_two_leaders(cluster, clients):
    """Return the error of an update, if any, and the value that the key has afterwards."""
    marks = {node: node.log.mark() for node in cluster.nodes}
    jetstream = clients[cluster.wait_leader(within_s=60)].jetstream()
    await cluster.until(partial(jetstream.create_key_value, bucket="shop", replicas=3), bool, within_s=60)
    old = wait_for_bucket_leader(cluster, marks)
    buckets = {}
    for node, client in clients.items():  # The old leader's subscription has to reach every server.
        buckets[node] = await cluster.until(partial(client.jetstream().key_value, "shop"), bool, within_s=60)
        await cluster.until(partial(buckets[node].put, "a", b""), bool, within_s=60)

    marks = {node: node.log.mark() for node in cluster.nodes if node is not old}
    cuts = {node: cluster.partition([old], [node]) for node in marks}
    new = wait_for_bucket_leader(cluster, marks)
    [follower] = marks.keys() - {new}
    revision = await cluster.until(partial(buckets[new].put, "a", b"before"), bool, within_s=60)

    # The follower passes the update to both leaders. The pause lets the old one respond first.
    new.pause()
    update = asyncio.create_task(buckets[follower].update("a", b"after", revision))
    await clients[follower].flush()
    cuts[follower].heal()
    await asyncio.wait([update])
    new.resume()
    cuts[new].heal()

    # Once a later write is acknowledged, the update has been stored or never will be.
    await cluster.until(partial(buckets[follower].put, "b", b""), bool, within_s=60)
    read_from_leader = partial(clients[new].jetstream().get_last_msg, "KV_shop", "$KV.shop.a")
    stored = await cluster.until(read_from_leader, bool, within_s=60)
    return update.exception(), stored.data


def test_an_update_that_a_deposed_leader_rejects_is_not_stored(cluster):
    async def run():
        async with AsyncExitStack() as stack:
            clients = {node: await stack.enter_async_context(await connect(node)) for node in cluster.nodes}
            return await update_under_two_leaders(cluster, clients)

    error, value = asyncio.run(run())
    if isinstance(error, nats.js.errors.KeyWrongLastSequenceError):
        assert value == b"before"
