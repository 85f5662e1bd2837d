"""Retries of Redis commands and of SQL transactions."""

import uuid

import psycopg
import redis

from shop.clients import connect_database, retrying, store


def buggy_lock(name):
    """The second attempt finds the lock that the first one has taken."""
    try:
        return bool(store.set(name, "locked", nx=True))
    except redis.ConnectionError:
        return bool(store.set(name, "locked", nx=True))


def correct_lock(name):
    owner = uuid.uuid4().hex.encode()
    retrying(lambda: store.set(name, owner, nx=True))
    return retrying(lambda: store.get(name)) == owner


def buggy_count_view(item):
    retrying(lambda: store.incr(f"views:{item}"))


def buggy_log_view(item):
    retrying(lambda: store.rpush("log", f"{item} {uuid.uuid4()}"))


def correct_count_view(item):
    view = uuid.uuid4().hex
    retrying(lambda: store.sadd(f"viewers:{item}", view))


def correct_count_without_retry(item):
    for _ in range(3):
        store.incr(f"views:{item}")


def buggy_restock(item):
    """A failed read makes it repeat a write that has succeeded."""

    def attempt():
        store.incr(f"stock:{item}")
        return store.get("price")

    for _ in range(2):
        try:
            return attempt()
        except redis.ConnectionError:
            continue
    return None


def correct_replace_cart(item):
    retrying(lambda: store.pipeline().delete("cart").rpush("cart", item).execute())


def buggy_take_ticket():
    """A lost reply to EXEC looks like a conflict, so the loop starts over."""
    with store.pipeline() as pipeline:
        for _ in range(2):
            try:
                pipeline.watch("ticket")
                if pipeline.get("ticket"):
                    return False
                pipeline.multi()
                pipeline.set("ticket", "taken").execute()
            except redis.WatchError, redis.ConnectionError:
                continue
            return True
    return False


def _pay(statement, payment):
    with connect_database() as connection:
        connection.execute(statement, [payment])


def buggy_pay():
    for _ in range(2):
        try:
            return _pay("INSERT INTO payments VALUES (%s)", uuid.uuid4().hex)
        except psycopg.OperationalError:
            continue
    return None


def correct_pay():
    payment = uuid.uuid4().hex
    retrying(lambda: _pay("INSERT INTO payments VALUES (%s) ON CONFLICT DO NOTHING", payment))
