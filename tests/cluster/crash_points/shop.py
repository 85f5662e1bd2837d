"""A small application that stores its orders in one of several ways, some of which a crash breaks."""

import json
import mmap
import os
import sqlite3
import time
from functools import cache
from pathlib import Path

from cutheal import ExternalProgram, Wsgi

FILE = "orders.json"
MAPPED_BYTES = 4096


def in_place(path, text):
    path.write_text(text)


def overwritten(path, text):
    with path.open("r+") as file:
        file.write(text)
        file.truncate()


def renamed(path, text):
    path.with_suffix(".new").write_text(text)
    path.with_suffix(".new").replace(path)


def directory_synced(path, text):
    renamed(path, text)
    sync_directory(path.parent)


def synced(path, text):
    with path.with_suffix(".new").open("w") as file:
        print(text, file=file, flush=True)
        os.fsync(file)
    path.with_suffix(".new").replace(path)
    sync_directory(path.parent)


def sync_directory(path):
    directory = os.open(path, os.O_RDONLY)
    os.fsync(directory)
    os.close(directory)


def mapped(path, text):
    with path.open("r+b") as file, mmap.mmap(file.fileno(), MAPPED_BYTES) as memory:
        memory[:] = text.encode().ljust(MAPPED_BYTES)


@cache
def lasting_mapping(path):
    with path.open("r+b") as file:
        return mmap.mmap(file.fileno(), MAPPED_BYTES)


def never_flushed(path, text):
    lasting_mapping(path)[:] = text.encode().ljust(MAPPED_BYTES)


def never_flushed_but_logged(path, text):
    never_flushed(path, text)
    path.with_name("log").write_text("saved")


def flushed_in_halves(path, text):
    """The file is empty between the two flushes."""
    for content in ("", text):
        never_flushed(path, content)
        lasting_mapping(path).flush()


def in_memory(path, text):
    pass


def make_app(node):
    path, save = Path(node.data_dir, FILE), globals()[node.config["save"]]
    if not path.exists():
        synced(path, "[]".ljust(MAPPED_BYTES))
    orders = json.loads(path.read_text())

    def app(environ, start_response):
        if environ["PATH_INFO"] == "/exit":
            os._exit(3)
        if environ["REQUEST_METHOD"] == "POST":
            orders.append(environ["PATH_INFO"])
            save(path, json.dumps(orders))
        if environ["REQUEST_METHOD"] == "DELETE":
            orders.remove(environ["PATH_INFO"])
            save(path, json.dumps(orders))
        start_response("200 OK", [("Content-Type", "application/json")])
        return [json.dumps(orders).encode()]

    return app


def make_sqlite_app(node):
    database = sqlite3.connect(f"{node.data_dir}/shop.db", isolation_level=None, check_same_thread=False)
    for pragma in node.config.get("pragmas", ()):
        database.execute(f"PRAGMA {pragma}")
    database.execute("CREATE TABLE IF NOT EXISTS orders (name TEXT)")

    def app(environ, start_response):
        if environ["REQUEST_METHOD"] == "POST":
            database.execute("INSERT INTO orders VALUES (?)", [environ["PATH_INFO"]])
        start_response("200 OK", [("Content-Type", "application/json")])
        return [json.dumps([name for (name,) in database.execute("SELECT name FROM orders")]).encode()]

    return app


SHOP = ExternalProgram(Wsgi(make_app))
SQLITE_SHOP = ExternalProgram(Wsgi(make_sqlite_app))


def start_shop(cluster_factory, save, nodes=1):
    return cluster_factory(program=SHOP, config={"save": save}, nodes=nodes, disk=True, time_scale=1)


def place_orders(node, count=3, prefix=""):
    """Return when each order was sent and when it was acknowledged."""
    times = {}
    for order in (f"/{prefix}{number}" for number in range(count)):
        sent = time.monotonic()
        node.api.post(order)
        times[order] = sent, time.monotonic()
    return times


def orders_of(node):
    return set(node.api.get("/").json())


def lost_orders(node, times, point):
    """Return the acknowledged orders that a node lacks. It must have none that was sent after the point."""
    orders = orders_of(node)
    assert orders <= {order for order, (sent, _) in times.items() if sent < point.time}
    return {order for order, (_, acknowledged) in times.items() if acknowledged < point.time} - orders
