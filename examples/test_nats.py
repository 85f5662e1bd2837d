"""NATS JetStream with three servers: a client follows the failover of its stream's leader.

Copy this file as it is. It needs `apt install nats-server` and `pip install nats-py`.
"""

import asyncio
from functools import partial

import pytest

from cutheal.systems import Nats

nats = pytest.importorskip("nats", reason="no nats (pip install nats-py)")


async def publish_across_a_failover(cluster):
    async with await nats.connect(cluster.url, reconnect_time_wait=0.1) as client:
        streams = client.jetstream(timeout=1)

        async def send(message):
            """Repeat a message until it is acknowledged. Its ID makes that idempotent."""
            publish = partial(streams.publish, "events", message.encode(), headers={"Nats-Msg-Id": message})
            return await cluster.until(publish, bool, within_s=200)

        create = partial(streams.add_stream, name="events", num_replicas=3)
        await cluster.until(create, bool, within_s=200)
        await send("before")
        sent = 1
        # An idle client that is connected to another server would not notice the failover.
        failover = asyncio.create_task(asyncio.to_thread(cluster.fail_over, key="events"))
        while not failover.done():
            sent += 1
            await send(f"message {sent}")
        await failover
        return sent + 1, (await send("after")).seq


@pytest.mark.cluster(program=Nats(), speed=5)
def test_no_acknowledged_message_is_lost_in_a_failover(cluster):
    sent, stored = asyncio.run(publish_across_a_failover(cluster))
    assert stored == sent
