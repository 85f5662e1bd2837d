"""Two FastAPI nodes under uvicorn count visits on both sides of a partition, and then agree.

Copy this file as it is. It needs `pip install fastapi uvicorn httpx`. The application is defined in this
file; to test yours, pass its name to uvicorn, such as `shop.main:app`.
"""

import asyncio
import os
import sys
from collections import Counter
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from cutheal import Command, ConditionNotMet, ExternalProgram

fastapi = pytest.importorskip("fastapi", reason="no fastapi (pip install fastapi)")
httpx = pytest.importorskip("httpx", reason="no httpx (pip install httpx)")
pytest.importorskip("uvicorn", reason="no uvicorn (pip install uvicorn)")

visits = Counter()  # Each node counts under its own name, so the higher count is the newer one.


async def pull(address):
    async with httpx.AsyncClient(base_url=f"http://{address}", timeout=1) as peer:
        while True:
            try:
                for name, count in (await peer.get("/visits")).json().items():
                    visits[name] = max(visits[name], count)
            except httpx.TimeoutException:
                if visits:
                    print("the peer has timed out")
                    if os.environ.get("ON_TIMEOUT") == "raise":
                        raise
            except httpx.TransportError:
                pass  # The peer is down, or still starting.
            await asyncio.sleep(0.1)


@asynccontextmanager
async def lifespan(_app):
    tasks = [asyncio.create_task(pull(address)) for address in os.environ["PEERS"].split(",")]
    yield
    for task in tasks:
        task.cancel()


app = fastapi.FastAPI(lifespan=lifespan)


@app.post("/visits")
async def count_visit():
    visits[os.environ["NODE"]] += 1


@app.get("/visits")
async def read_visits():
    return dict(visits)


UVICORN = [sys.executable, "-m", "uvicorn", f"{Path(__file__).stem}:app", "--host={host}", "--port={port}"]
COUNTER = ExternalProgram(
    Command(UVICORN, cwd=Path(__file__).parent, env={"NODE": "{name}", "PEERS": "{peers}"}),
    data="/visits",
    boot_real_s=60,
)


def visit_both_sides(cluster):
    with cluster.partition(["s1"], ["s2"]):
        for node in cluster.nodes:
            node.api.post("/visits")
        for node in cluster.nodes:
            node.log.wait_for("timed out")
            assert node.api.get("/visits").json() == {node.name: 1}


@pytest.mark.cluster(program=COUNTER, nodes=2)
def test_no_visit_is_lost(cluster):
    visit_both_sides(cluster)
    cluster.wait_converged(within_s=10)
    assert cluster["s1"].api.get("/visits").json() == {"s1": 1, "s2": 1}


@pytest.mark.cutheal_accept("dead-thread", reason="the test shows what the dead task leads to")
def test_an_uncaught_timeout_ends_the_replication(cluster_factory, monkeypatch):
    """asyncio logs nothing about the dead task, but cutheal fails a test that does not accept it."""
    monkeypatch.setenv("ON_TIMEOUT", "raise")
    cluster = cluster_factory(program=COUNTER, nodes=2)
    visit_both_sides(cluster)
    with pytest.raises(ConditionNotMet):
        cluster.wait_converged(within_s=1)
