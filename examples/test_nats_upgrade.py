"""A rolling upgrade of NATS JetStream from 2.9 to 2.10 loses no acknowledged message.

Copy this file as it is. It needs `apt install nats-server` for the old version, `pip install nats-py`, and
the new version on PATH as `nats-server-2.10`:

    GOBIN=$PWD go install github.com/nats-io/nats-server/v2@v2.10.29
    mv nats-server ~/.local/bin/nats-server-2.10
"""

import asyncio
import shutil

import pytest

from cutheal import Command, ExternalProgram, WorkloadPlan

nats = pytest.importorskip("nats", reason="no nats (pip install nats-py)")
for needed in ("nats-server", "nats-server-2.10"):
    if not shutil.which(needed):
        pytest.skip(f"no {needed} on PATH (see the top of this file)", allow_module_level=True)

OPTIONS = """
--name {name} --jetstream --store_dir data --cluster_name shop --cluster nats://0.0.0.0:6222
--routes nats://s1:6222,nats://s2:6222,nats://s3:6222
"""


def connect(node):
    async def run(operation):
        async with nats.NATS() as client:  # this also closes the socket of a failed handshake
            await client.connect(f"nats://{node.address}", allow_reconnect=False)
            return await operation(client)

    return lambda operation: asyncio.run(run(operation))


def nats_server(executable, name):
    return ExternalProgram(
        Command([executable, *OPTIONS.split()], netns=True, port=4222),
        name=name,
        connect=connect,
        no_answer=(nats.errors.Error, OSError),
        timeout_s=4,
    )


OLD = nats_server("nats-server", "NATS 2.9")
NEW = nats_server("nats-server-2.10", "NATS 2.10")


async def version(client):
    return client.connected_server_version.major, client.connected_server_version.minor


def create_stream(api, keys):
    api(lambda client: client.jetstream(timeout=1).add_stream(name="events", subjects=keys, num_replicas=3))


def add(api, key, value):
    api(lambda client: client.jetstream(timeout=1).publish(key, str(value).encode()))


def read(api, key):
    """Return the messages with this subject. The stream's leader responds to each of these requests."""

    async def read_all(client):
        stream = client.jetstream(timeout=1)
        if not await stream.streams_info():
            return []  # a definite result: the whole stream has been lost
        state = (await stream.stream_info("events")).state
        messages = [await stream.get_msg("events", number) for number in range(1, state.last_seq + 1)]
        return [int(message.data) for message in messages if message.subject == key]

    return api(read_all)


def check_messages(cluster):
    plan = WorkloadPlan(clients=3, keys=["orders"], mix={"add": 1}, think_real_s=0.2)
    return cluster.check("set", plan=plan, setup=create_stream, add=add, read=read, within_s=300)


@pytest.mark.cluster(program=OLD, speed=5)
def test_the_new_version_serves_the_messages_of_the_old_one(cluster):
    s1 = cluster["s1"]
    cluster.wait_until(lambda: create_stream(s1.api, ["orders"]), None, within_s=300)
    cluster.wait_until(lambda: add(s1.api, "orders", 1), None, within_s=300)
    s1.terminate()
    s1.restart(program=NEW)
    assert s1.api(version) == (2, 10)
    cluster.wait_until(lambda: set(read(s1.api, "orders")), {1}, within_s=300)


@pytest.mark.cluster(program=OLD, speed=5)
def test_a_rolling_upgrade_loses_no_message(cluster):
    """With faults=["partition"], this fails now and then, because NATS 2.9.10 loses messages by itself."""
    nemesis = cluster.nemesis(upgrade_to=NEW, faults=[], for_s=60, dwell_s=8)
    with check_messages(cluster), nemesis:
        pass
    assert [node.api(version) for node in cluster.nodes] == [(2, 10)] * 3
