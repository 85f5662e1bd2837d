"""A Litestar application on aiomysql, with a partial write and a background task."""

import os
from contextlib import suppress

import aiomysql
from litestar import Litestar, Response, post
from litestar.background_tasks import BackgroundTask


async def execute(sql):
    settings = {"host": "127.0.0.1", "port": int(os.environ["MYSQL_PORT"]), "db": "postgres"}
    async with aiomysql.connect(**settings, autocommit=True) as connection, connection.cursor() as cursor:
        await cursor.execute(sql)


async def tidy_up():
    with suppress(aiomysql.Error):
        await execute("UPDATE orders SET id = id + 1")


@post("/orders/{number:int}")
async def order(number: int) -> Response:
    await execute(f"INSERT INTO orders VALUES ({number})")
    await execute(f"INSERT INTO order_lines VALUES ({number})")
    return Response("", status_code=201, background=BackgroundTask(tidy_up))


app = Litestar([order])
