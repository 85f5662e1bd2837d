"""The clients in the table of the failover guide. Each takes a URL, and returns a function that writes.

That function takes the number to store, which is optional.
"""

from contextlib import ExitStack, contextmanager
from functools import partial
from urllib.parse import parse_qsl, urlsplit

import asyncpg
import psycopg_pool
import redis
import redis.asyncio
import sqlalchemy
from django.db.utils import ConnectionHandler
from redis.backoff import NoBackoff

from cutheal.execution.coroutines import resolve_awaitable

WRITE = "INSERT INTO visits VALUES ({})"
LIBPQ = (
    "target_session_attrs=read-write&connect_timeout=2"
    "&tcp_user_timeout=3000&keepalives_idle=1&keepalives_interval=1"
)
READ_ONLY_ERRORS = (1290, 1836)


def with_libpq_settings(client):
    return lambda url: client(f"{url}?{LIBPQ}")


def insert(engine, number=1):
    with engine.begin() as connection:
        connection.exec_driver_sql(WRITE.format(number))


def engine_for(url, **options):
    driver = {"postgresql": "psycopg", "mysql": "pymysql"}[urlsplit(url).scheme]
    return sqlalchemy.create_engine(url.replace(":", f"+{driver}:", 1), **options)


def of_sqlalchemy(url, **options):
    return partial(insert, engine_for(url, **options))


@contextmanager
def careless_sql(url):
    engine = engine_for(url)
    try:
        with engine.begin() as connection:
            connection.exec_driver_sql("CREATE TABLE IF NOT EXISTS visits (n int)")
        yield partial(insert, engine)
    finally:
        engine.dispose()


@contextmanager
def careless_redis(url):
    """Versions before 8 have no timeout by default."""
    with redis.from_url(url, socket_timeout=None) as client:
        yield partial(client.incr, "visits")


def of_careful_pymysql(url):
    engine = engine_for(url, connect_args={"connect_timeout": 2, "read_timeout": 3})

    @sqlalchemy.event.listens_for(engine, "handle_error")
    def leave_a_replica(context):
        context.is_disconnect |= context.original_exception.args[0] in READ_ONLY_ERRORS

    return partial(insert, engine)


def of_psycopg_pool(url):
    pool = psycopg_pool.ConnectionPool(url, open=True)

    def borrow_and_write(number=1):
        with pool.connection() as connection:
            connection.execute(WRITE.format(number))

    return borrow_and_write


def of_asyncpg(url, **options):
    async def open_pool():
        return await asyncpg.create_pool(url, **{"min_size": 2} | options)

    pool = resolve_awaitable(open_pool())
    return lambda number=1: pool.execute(WRITE.format(number))


def of_django(url, **options):
    parts = urlsplit(url)
    server = {"HOST": parts.hostname, "PORT": parts.port, "USER": parts.username, "NAME": parts.path[1:]}
    backend = {"ENGINE": "django.db.backends.postgresql", "OPTIONS": dict(parse_qsl(parts.query))}
    handler = ConnectionHandler({"default": server | backend | options})

    def handle_request(number=1):
        with ExitStack() as request:
            database = handler["default"]
            database.close_if_unusable_or_obsolete()  # as on `request_started` and `request_finished`
            request.callback(database.close_if_unusable_or_obsolete)
            request.enter_context(database.cursor()).execute(WRITE.format(number))

    return handle_request


def push(client, number=1):
    return client.rpush("visits", number)


def careful_redis(module=redis):
    return {"socket_timeout": 2, "retry": module.retry.Retry(NoBackoff(), 1, (redis.ReadOnlyError,))}


def of_redis(url, module=redis, **options):
    return partial(push, module.from_url(url, **options))


def of_redis_by_host(url, **options):
    return partial(push, redis.Redis(urlsplit(url).hostname, urlsplit(url).port, **options))


PRE_PING = partial(of_sqlalchemy, pool_pre_ping=True)
PERSISTENT = partial(of_django, CONN_MAX_AGE=600, CONN_HEALTH_CHECKS=True)
OF_ASYNC_REDIS = partial(of_redis, module=redis.asyncio)

ROWS = {
    "Postgres": {
        "SQLAlchemy with psycopg": ([of_sqlalchemy, PRE_PING], with_libpq_settings(of_sqlalchemy)),
        "psycopg_pool": ([of_psycopg_pool], with_libpq_settings(of_psycopg_pool)),
        "Django, a connection for each request": ([of_django], with_libpq_settings(of_django)),
        "Django with `CONN_MAX_AGE`": ([PERSISTENT], with_libpq_settings(PERSISTENT)),
        "asyncpg's pool": (
            [of_asyncpg],
            partial(
                of_asyncpg,
                target_session_attrs="read-write",
                timeout=2,
                command_timeout=2,
                min_size=0,
                max_inactive_connection_lifetime=3,
            ),
        ),
    },
    "MySQL": {"SQLAlchemy with PyMySQL": ([of_sqlalchemy, PRE_PING], of_careful_pymysql)},
    "Redis": {
        "redis-py 8": (
            [of_redis, of_redis_by_host, partial(of_redis, health_check_interval=1)],
            partial(of_redis, **careful_redis()),
        ),
        "`redis.asyncio` 8": ([OF_ASYNC_REDIS], partial(OF_ASYNC_REDIS, **careful_redis(redis.asyncio))),
    },
}
"""For each system and the beginning of each row, the usual setups and the careful one."""
