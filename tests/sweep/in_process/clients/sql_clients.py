"""One interface for each way to use a database.

The application gets a working connection for each transaction, unless a test has set `held` to its own.
"""

import importlib
import os
import sys
from contextlib import asynccontextmanager, contextmanager, nullcontext

PORT = int(os.environ["SERVICE_PORT"])
SERVER = {"host": "127.0.0.1", "port": PORT, "user": "postgres"}


def _awaitable(function):
    async def call(sql):
        return function(sql)

    return call


class Asyncpg:
    is_async = True
    held = None

    @asynccontextmanager
    async def connect(self):
        connection = await importlib.import_module("asyncpg").connect(**SERVER)
        try:
            yield connection
        finally:
            await connection.close()

    def connection(self):
        return nullcontext(self.held) if self.held else self.connect()

    @asynccontextmanager
    async def transaction(self):
        async with self.connection() as connection, connection.transaction():
            yield connection.execute

    async def execute(self, sql):
        async with self.connection() as connection:
            await connection.execute(sql)

    async def values(self, sql):
        async with self.connection() as connection:
            return [row[0] for row in await connection.fetch(sql)]


class AsyncPsycopg(Asyncpg):
    @asynccontextmanager
    async def connect(self):
        psycopg = importlib.import_module("psycopg")
        async with await psycopg.AsyncConnection.connect(**SERVER, autocommit=True) as connection:
            yield connection

    async def values(self, sql):
        async with self.connection() as connection:
            return [row[0] async for row in await connection.execute(sql)]


class Psycopg:
    is_async = False
    held = None

    def connect(self):
        return importlib.import_module("psycopg").connect(**SERVER, autocommit=True)

    def connection(self):
        return nullcontext(self.held) if self.held else self.connect()

    @asynccontextmanager
    async def transaction(self):
        with self.connection() as connection, connection.transaction():
            yield _awaitable(connection.execute)

    async def execute(self, sql):
        with self.connection() as connection:
            connection.execute(sql)

    async def values(self, sql):
        with self.connection() as connection:
            return [row[0] for row in connection.execute(sql)]


class Sqlalchemy:
    is_async = False
    held = None

    def __init__(self, driver):
        self._text = importlib.import_module("sqlalchemy").text
        self._session_type = importlib.import_module("sqlalchemy.orm").Session
        dialect = "mysql" if "mysql" in driver else "postgresql"
        url = f"{dialect}+{driver}://postgres@127.0.0.1:{PORT}/postgres"
        self.engine = importlib.import_module("sqlalchemy").create_engine(url)

    @contextmanager
    def _session(self):
        bind = self.held or self.engine
        with self._session_type(bind, join_transaction_mode="create_savepoint") as session, session.begin():
            yield session

    @asynccontextmanager
    async def transaction(self):
        with self._session() as session:
            yield _awaitable(lambda sql: session.execute(self._text(sql)))

    async def execute(self, sql):
        with self._session() as session:
            session.execute(self._text(sql))

    async def values(self, sql):
        with self._session() as session:
            return list(session.scalars(self._text(sql)))


class Django:
    is_async = False

    def __init__(self, driver):
        if driver == "pymysql":
            importlib.import_module("pymysql").install_as_MySQLdb()
        elif driver == "psycopg2":
            sys.modules["psycopg"] = None  # Django would prefer it.
        settings = {name.upper(): value for name, value in SERVER.items()} | {
            "ENGINE": f"django.db.backends.{'mysql' if 'mysql' in driver else 'postgresql'}",
            "NAME": "postgres",
        }
        importlib.import_module("django.conf").settings.configure(DATABASES={"default": settings})
        self.db = importlib.import_module("django.db")
        self.transactions = importlib.import_module("django.db.transaction")

    def _execute(self, sql):
        with self.db.connection.cursor() as cursor:
            cursor.execute(sql)
            return cursor.description and cursor.fetchall()

    @contextmanager
    def _closing_on_error(self):
        try:
            yield
        except self.db.Error:
            self.db.connection.close()
            raise

    @asynccontextmanager
    async def transaction(self):
        with self._closing_on_error(), self.transactions.atomic():
            yield _awaitable(self._execute)

    async def execute(self, sql):
        with self._closing_on_error():
            self._execute(sql)

    async def values(self, sql):
        return [row[0] for row in self._execute(sql)]


def create(name):
    library, _, driver = name.partition("+")
    if driver:
        return {"django": Django, "sqlalchemy": Sqlalchemy}[library](driver)
    return {"asyncpg": Asyncpg, "async_psycopg": AsyncPsycopg, "psycopg": Psycopg}[library]()
