"""Client functions for Redis, through redis-py."""

from collections.abc import Sequence
from typing import Any

from cutheal.harness.checkers.history import Json
from cutheal.harness.checkers.transactions import ISOLATIONS
from cutheal.harness.workload.clients import REGISTER_MODELS, Functions, Store


def redis_transaction(redis: Any, _key: str, steps: Sequence[Any]) -> Json:
    """Run the reads and appends of a list-append transaction in one MULTI/EXEC."""
    with redis.pipeline(transaction=True) as pipeline:
        for f, key, value in steps:
            if f == "append":
                pipeline.rpush(key, value)
            else:
                pipeline.lrange(key, 0, -1)
        responses = pipeline.execute()
    return [
        [f, key, response if f == "r" else value]
        for (f, key, value), response in zip(steps, responses, strict=True)
    ]


_REDIS_REGISTER: Functions = {
    "read": lambda redis, key: redis.get(key),
    "write": lambda redis, key, value: redis.set(key, value),
    "write_many": lambda redis, _, values: redis.mset(values),
    "delete": lambda redis, key: redis.delete(key),
}
_REDIS_QUEUE: Functions = {
    "enqueue": lambda redis, key, value: redis.rpush(key, value),
    "dequeue": lambda redis, key: redis.lpop(key),
}
REDIS: Store = {
    **dict.fromkeys(REGISTER_MODELS, _REDIS_REGISTER),
    "delivery": _REDIS_QUEUE,
    "at-least-once": _REDIS_QUEUE,
    **{isolation: {"txn": redis_transaction} for isolation in ISOLATIONS},
    "set": {
        "add": lambda redis, key, value: redis.sadd(key, value),
        "read": lambda redis, key: redis.smembers(key),
    },
    "counter": {
        "add": lambda redis, key, value: redis.incrby(key, value),
        "read": lambda redis, key: redis.get(key) or 0,
    },
    "ids": {"generate": lambda redis, key: redis.incr(key)},
}
"""The store for redis-py connections.

Example:
    with cluster.check("set", REDIS):
        ...
"""
