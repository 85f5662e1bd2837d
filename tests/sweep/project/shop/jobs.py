"""Code that a test calls directly, and what it does while Redis is down or afterwards."""

import asyncio
import queue
import socket
import threading
import uuid
from contextlib import suppress

import redis
import redis.asyncio

from shop.clients import REDIS_PORT, retrying, store

PAUSE_REAL_S = 0.05
PING = b"*1\r\n$4\r\nPING\r\n"


def buggy_storm():
    while True:
        with suppress(redis.ConnectionError):
            return store.llen("jobs")


def correct_backoff():
    while True:
        with suppress(redis.ConnectionError):
            return store.llen("jobs")
        threading.Event().wait(PAUSE_REAL_S)


def buggy_storm_before_first_request():
    while True:
        with suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", REDIS_PORT), 30) as own:
            own.sendall(PING)
            return own.recv(16)


def correct_backoff_before_first_request():
    while True:
        with suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", REDIS_PORT), 30) as own:
            own.sendall(PING)
            return own.recv(16)
        threading.Event().wait(PAUSE_REAL_S)


def correct_many_lookups():
    for number in range(100):
        with suppress(redis.ConnectionError):
            store.get(f"price:{number}")


def buggy_swallow():
    with suppress(redis.ConnectionError):
        store.rpush("jobs", "a")
    return uuid.uuid4().hex


def buggy_swallow_after_retry():
    with suppress(redis.ConnectionError):
        retrying(lambda: store.sadd("jobs", "a"))


def correct_report_by_value():
    try:
        store.rpush("jobs", "a")
    except redis.ConnectionError:
        return {"queued": False}
    return {"queued": True}


def correct_skip_job():
    store.rpush("jobs", "a")
    with suppress(redis.ConnectionError):
        store.lpop("jobs")


def correct_skip_cache():
    with suppress(redis.ConnectionError):
        store.set("cached", "a", ex=60)


def _with_lock(**expiry):
    if not store.set("lock", 1, nx=True, **expiry):
        raise RuntimeError("locked")
    store.get("name")
    store.delete("lock")


def buggy_lock_without_expiry():
    _with_lock()


def correct_lock_with_expiry():
    _with_lock(ex=60)


def _start_consumer(consume):
    """Return once the consumer has asked for its first job, or has ended."""
    received, stopping = queue.Queue(), threading.Event()
    thread = threading.Thread(target=consume, args=(received, stopping), daemon=True)
    thread.start()
    with suppress(queue.Empty):
        received.get(timeout=1)
    return stopping, thread


def _consume_until_error(received, stopping):
    while not stopping.is_set():
        received.put(store.llen("jobs"))
        stopping.wait(PAUSE_REAL_S)


def _consume_and_give_up(received, stopping):
    with suppress(redis.ConnectionError):
        while not stopping.is_set():
            received.put(store.llen("jobs"))
            stopping.wait(PAUSE_REAL_S)


def _consume_and_reconnect(received, stopping):
    while not stopping.is_set():
        with suppress(redis.ConnectionError):
            received.put(store.llen("jobs"))
        stopping.wait(PAUSE_REAL_S)


def buggy_dying_thread():
    return _start_consumer(_consume_until_error)


def buggy_quitting_thread():
    return _start_consumer(_consume_and_give_up)


def correct_reconnecting_thread():
    return _start_consumer(_consume_and_reconnect)


async def _poll(client, has_polled):
    while True:
        await client.llen("jobs")
        has_polled.set()
        await asyncio.sleep(PAUSE_REAL_S)


async def _start_task(*, is_awaited):
    async with redis.asyncio.Redis.from_url(f"redis://127.0.0.1:{REDIS_PORT}") as client:
        has_polled = asyncio.Event()
        task = asyncio.create_task(_poll(client, has_polled))
        await asyncio.wait([task, asyncio.create_task(has_polled.wait())], return_when="FIRST_COMPLETED")
        return task.done() and is_awaited and task.exception()


def buggy_dying_task():
    asyncio.run(_start_task(is_awaited=False))


def correct_watched_task():
    return asyncio.run(_start_task(is_awaited=True))


async def _work_in_chained_tasks():
    """Each task has a callback that starts the next."""
    async with redis.asyncio.Redis.from_url(f"redis://127.0.0.1:{REDIS_PORT}") as client:
        rounds, has_worked = [], asyncio.Event()

        async def work():
            with suppress(redis.ConnectionError):
                await client.llen("jobs")
                has_worked.set()

        def start_round(_previous=None):
            if not has_worked.is_set():
                rounds.append(asyncio.create_task(work()))
                rounds[-1].add_done_callback(start_round)

        for number in range(60):  # Other work in the same event loop must not hide the storm.
            await client.get(f"price:{number}")
        start_round()
        await has_worked.wait()


def buggy_storm_of_tasks():
    asyncio.run(_work_in_chained_tasks())


class Pool:
    """Has three slots, and opens a connection for each call."""

    def __init__(self, leaks_after):
        self._slots = threading.Semaphore(3)
        self._leaks_after = leaks_after

    def ping(self):
        if not self._slots.acquire(blocking=False):
            raise RuntimeError("the pool is exhausted")
        try:
            with socket.create_connection(("127.0.0.1", REDIS_PORT), 30) as connection:
                connection.sendall(PING)
                connection.recv(16)
        except OSError as error:
            if not isinstance(error, self._leaks_after):
                self._slots.release()
            raise
        self._slots.release()


pools = {"reset": Pool(ConnectionResetError), "refusal": Pool(ConnectionRefusedError), "none": Pool(())}
