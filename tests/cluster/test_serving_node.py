"""An operation names the node that served it, even if the client was given the address of another one."""

import asyncio
from itertools import cycle

import pytest

from cutheal import HttpClient, WorkloadPlan
from cutheal.harness.checkers.formatting import format_operation
from tests.programs.versions import OLD

PLAN = WorkloadPlan(clients=1, keys=["k"], mix={"write": 1}, think_real_s=0.01)


def acknowledged_writes(cluster, connect, write, read):
    check = cluster.check("acknowledged", plan=PLAN, nodes=["s1"], connect=connect, write=write, read=read)
    with check as clients:
        cluster.wait_until(lambda: clients.acknowledged >= 3, bool, within_s=60)
    return [operation for operation in clients.history().operations if operation.f == "write"]


@pytest.mark.cluster(program=OLD, nodes=2)
def test_a_client_that_discovers_another_node_is_served_by_that_one(cluster):
    def discover(node):
        seed = HttpClient(f"http://{node.address}")
        seed.get("/version")
        seed.close()
        return HttpClient(f"http://{cluster['s2'].plan.address}")

    writes = acknowledged_writes(
        cluster, discover, lambda api, _, value: api.post("/", str(value)), lambda api, _: api.get("/").text
    )
    assert {(write.node, write.served_by) for write in writes} == {("s1", "s2")}
    assert " on s2" in format_operation(writes[0])


@pytest.mark.cluster(program=OLD, nodes=2)
def test_a_client_with_a_connection_to_each_node_is_served_by_the_one_that_responds(cluster):
    written = [""]

    class Pool:
        def __init__(self, _node):
            self.clients = [HttpClient(f"http://{node.plan.address}") for node in cluster.nodes]
            self.turns = cycle(self.clients)

        def write(self, _key, value):
            written.append(value)
            next(self.turns).post("/", str(value))

        def read(self, _key):
            return max((client.get("/").text for client in self.clients), key=written.index)

        def close(self):
            for client in self.clients:
                client.close()

    writes = acknowledged_writes(cluster, Pool, Pool.write, Pool.read)
    assert [write.serving_node for write in writes] == [f"s{turn % 2 + 1}" for turn in range(len(writes))]


@pytest.mark.cluster(program=OLD, nodes=2)
def test_an_asyncio_client_is_followed_too(cluster):
    s2 = cluster["s2"]

    async def write(_api, _key, value):
        reader, writer = await asyncio.open_connection(s2.host, s2.port)
        writer.write(f"POST / HTTP/1.0\r\nContent-Length: {len(str(value))}\r\n\r\n{value}".encode())
        await reader.read()
        writer.close()
        await writer.wait_closed()

    writes = acknowledged_writes(cluster, None, write, lambda *_: s2.api.get("/").text)
    assert {write.served_by for write in writes} == {"s2"}
