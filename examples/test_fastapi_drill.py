"""Drills a FastAPI application as it is deployed: under uvicorn, with a password, and after its migration.

Needs `apt install postgresql` and `pip install fastapi uvicorn asyncpg`.
"""

import asyncio
import os
import sys
from contextlib import asynccontextmanager
from pathlib import Path

import asyncpg
import pytest
from fastapi import FastAPI

from cutheal import Command, ExternalProgram
from cutheal.systems import Postgres


def open_pool():
    """Without the first option, it stays on a standby. Without the others, it waits for a dead machine."""
    options = {"target_session_attrs": "read-write", "timeout": 5, "command_timeout": 5}
    options |= {"min_size": 0, "max_inactive_connection_lifetime": 3}
    return asyncpg.create_pool(os.environ["DATABASE_URL"], **options)


@asynccontextmanager
async def lifespan(app):
    async with open_pool() as app.state.pool:
        yield


app = FastAPI(lifespan=lifespan)


@app.post("/orders/{number}")
async def place_order(number: int):
    await app.state.pool.execute("INSERT INTO orders VALUES ($1)", number)


@app.get("/orders")
async def list_orders():
    return [row["number"] for row in await app.state.pool.fetch("SELECT number FROM orders")]


async def migrate():
    async with open_pool() as pool:
        await pool.execute("CREATE TABLE orders (number int)")


UVICORN = [sys.executable, "-m", "uvicorn", "--host={host}", "--port={port}", f"{Path(__file__).stem}:app"]
SETTINGS = {"DATABASE_URL": "{primary_url[db]}", "PYTHONPATH": str(Path(__file__).parent)}
SERVER = Command(UVICORN, env=SETTINGS)
SHOP = ExternalProgram(SERVER, before=[sys.executable, __file__], boot_real_s=60)
DATABASE = Postgres(user="shop", password="secret", database="shop")


@pytest.mark.cluster(nodes={"db": DATABASE, "shop": SHOP})
def test_the_shop_takes_orders_again(cluster):
    shop = cluster["shop"].api
    for event in ("switchover", "silence"):
        cluster.drill(event, lambda n: shop.post(f"/orders/{n}"), done=lambda: shop.get("/orders").json())


if __name__ == "__main__":
    asyncio.run(migrate())
