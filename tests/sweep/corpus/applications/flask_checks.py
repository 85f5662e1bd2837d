import pytest
from environment import ROLLS_BACK, USES_SQLITE
from flask_app import app, engine, session
from sqlalchemy import event
from tables import Named, reset_rows

STATUSES = {"note": 201, "pay": 201, "enter": 403, "order": 201, "login": 200}

app.testing = True

if USES_SQLITE and ROLLS_BACK:  # Savepoints need this, because sqlite3 postpones BEGIN until the first write.
    event.listen(engine, "connect", lambda connection, _record: setattr(connection, "isolation_level", None))
    event.listen(engine, "begin", lambda connection: connection.exec_driver_sql("BEGIN"))


@pytest.fixture(scope="module", autouse=True)
def tables():
    Named.metadata.create_all(engine)


@pytest.fixture
def client():
    with engine.connect() as connection:
        reset_rows(connection)
        if ROLLS_BACK:
            session.configure(bind=connection, join_transaction_mode="create_savepoint")
        else:
            connection.commit()
        yield app.test_client()


@pytest.mark.parametrize("twin", ["buggy", "correct"])
@pytest.mark.parametrize("action", STATUSES)
def test_status(client, twin, action):
    assert client.post(f"/{twin}/{action}").status_code == STATUSES[action]
