import asyncio
import os
from contextlib import asynccontextmanager, nullcontext
from functools import partial

import httpx
import pytest
import sql_clients
import sql_views
from web import asgi_application, wsgi_application

LABELS = {"line": "INSERT order_lines", "commit": "COMMIT"}
MARKS = {
    "lose_request": pytest.mark.sweep_fault("reset"),
    "lose_reply": pytest.mark.sweep_fault("lose_replies", reset=True),
}
CASES = [
    pytest.param(getattr(sql_views, view), id=case, marks=MARKS[fault](request=LABELS[target]))
    for case in os.environ["CASES"].split()
    for view, fault, target in [case.split(":")]
]
TABLES = ("orders", "order_lines")

database = sql_clients.create(os.environ["CLIENT"])


@asynccontextmanager
async def rolling_back():
    if isinstance(database, sql_clients.Django):
        with database.transactions.atomic():
            yield
            database.transactions.set_rollback(True)
    elif isinstance(database, sql_clients.Sqlalchemy):
        with database.engine.connect() as database.held:
            database.held.begin()
            yield
    elif isinstance(database, sql_clients.Psycopg):
        with database.connect() as database.held, database.held.transaction(force_rollback=True):
            yield
    else:
        async with database.connect() as database.held:
            if isinstance(database, sql_clients.AsyncPsycopg):
                async with database.held.transaction(force_rollback=True):
                    yield
            else:
                await database.held.transaction().start()
                yield
    database.held = None


@asynccontextmanager
async def prepared(variant, observed):
    """The order with the ID 0 is the test's own, and must survive the fault."""
    for table in TABLES:
        await database.execute(f"DELETE FROM {table}")
    async with rolling_back() if variant == "rolled_back" else nullcontext():
        await database.execute("INSERT INTO orders VALUES (0)")
        yield
        observed["rows"] = [await database.values(f"SELECT id FROM {table} ORDER BY id") for table in TABLES]


def run_without_loop(coroutine):
    with pytest.raises(StopIteration):
        coroutine.send(None)


@pytest.fixture(params=os.environ["VARIANTS"].split())
def run(request, observed):
    context = prepared(request.param, observed)
    with asyncio.Runner() if database.is_async else nullcontext() as runner:
        run = runner.run if runner else run_without_loop
        run(context.__aenter__())
        yield run
        run(context.__aexit__(None, None, None))


@pytest.mark.parametrize("view", CASES)
def test_view(observed, run, view):
    if database.is_async:
        client = httpx.AsyncClient(transport=httpx.ASGITransport(asgi_application(partial(view, database))))
        response = run(client.post("http://localhost/orders"))
    else:
        client = httpx.Client(transport=httpx.WSGITransport(wsgi_application(partial(view, database))))
        response = client.post("http://localhost/orders")
    observed["status"] = response.status_code
