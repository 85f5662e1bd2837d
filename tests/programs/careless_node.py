"""A node that runs the Python statements that are posted to it, as `Wsgi` or as a script."""

import sys
from wsgiref.simple_server import make_server

PRELUDE = """
import asyncio, json, logging, os, sqlite3, sys, threading
from contextlib import closing, suppress
from pathlib import Path

def sql(path, script):
    with closing(sqlite3.connect(path)) as database:
        database.executescript(script)

def in_thread(function):
    thread = threading.Thread(target=function)
    thread.start()
    thread.join()

async def fail():
    raise TimeoutError("peer")

async def keep(then=lambda task: None):
    global task
    task = asyncio.create_task(fail())
    await outlast_look()
    then(task)
    await outlast_look()

async def outlast_look():
    for delay_s in (0, 0, 0.11):  # The loop runs its timers in order, so this involves no race.
        await asyncio.sleep(delay_s)

async def forget():
    asyncio.create_task(fail())
    await outlast_look()
"""


def make_app(_node):
    names = {}
    exec(PRELUDE, names)

    def app(environ, start_response):
        exec(environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0)), names)
        start_response("200 OK", [])
        return [str(names.pop("result", {})).encode()]

    return app


if __name__ == "__main__":
    make_server(sys.argv[1], int(sys.argv[2]), make_app(None)).serve_forever()
