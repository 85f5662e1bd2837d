"""Clients that have timeouts and never retry, so that every retry is the application's own."""

import os

import psycopg
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

REDIS_PORT = int(os.environ["SHOP_REDIS_PORT"])
REDIS_DATABASE = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))

store = redis.Redis(port=REDIS_PORT, db=REDIS_DATABASE, socket_timeout=30, retry=Retry(NoBackoff(), 0))


def connect_database(**options):
    return psycopg.connect(
        host="127.0.0.1", port=os.environ["SHOP_POSTGRESQL_PORT"], user="postgres", **options
    )


def retrying(operation):
    for attempts_left in (1, 0):
        try:
            return operation()
        except redis.ConnectionError, psycopg.OperationalError:
            if not attempts_left:
                raise
    return None
