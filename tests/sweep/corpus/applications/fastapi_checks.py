import asyncio

import pytest
from environment import ROLLS_BACK, USES_SQLITE
from fastapi_app import app, engine, new_session
from httpx import ASGITransport, AsyncClient
from sqlalchemy import event
from tables import Named, reset_rows

STATUSES = {"note": 201, "pay": 201, "enter": 403, "order": 201, "login": 200}

if USES_SQLITE and ROLLS_BACK:  # Savepoints need this, because sqlite3 postpones BEGIN until the first write.
    pool = engine.sync_engine
    event.listen(pool, "connect", lambda connection, _record: setattr(connection, "isolation_level", None))
    event.listen(pool, "begin", lambda connection: connection.exec_driver_sql("BEGIN"))


async def create_tables():
    async with engine.begin() as connection:
        await connection.run_sync(Named.metadata.create_all)


@pytest.fixture(scope="module")
def run():
    with asyncio.Runner() as runner:
        runner.run(create_tables())
        yield runner.run
        runner.run(engine.dispose())


@pytest.fixture
def client(run):
    connection = run(engine.connect().start())
    run(connection.run_sync(reset_rows))
    if ROLLS_BACK:
        new_session.configure(bind=connection, join_transaction_mode="create_savepoint")
    else:
        run(connection.commit())
        run(connection.close())
    yield AsyncClient(transport=ASGITransport(app), base_url="http://localhost")
    run(connection.close())


@pytest.mark.parametrize("twin", ["buggy", "correct"])
@pytest.mark.parametrize("action", STATUSES)
def test_status(run, client, twin, action):
    assert run(client.post(f"/{twin}/{action}")).status_code == STATUSES[action]
