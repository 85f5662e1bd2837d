"""Fief keeps a new user without its roles if a server fails. The test is expected to fail.

pip install fief-server==0.30.0  # needs Python 3.12
"""

import asyncio
import sqlite3
from contextlib import closing, suppress

import pytest

redis = pytest.importorskip("redis")
sqlalchemy = pytest.importorskip("sqlalchemy")

pytestmark = pytest.mark.filterwarnings("ignore")  # Fief causes warnings, which this repository rejects.

SETTINGS = {
    "TELEMETRY_ENABLED": "0",
    "SECRET": "only for this test",
    "ENCRYPTION_KEY": "A" * 43 + "=",
    "FIEF_CLIENT_ID": "test",
    "FIEF_CLIENT_SECRET": "test",
}


@pytest.fixture
def database(tmp_path):
    with closing(sqlite3.connect(tmp_path / "fief.db", isolation_level=None)) as connection:
        yield connection


@pytest.fixture
def create_user(redis_link, tmp_path, monkeypatch):
    """Fief's commands and its routes all create users with `UserManager.create`."""
    locations = {"DATABASE_LOCATION": str(tmp_path), "REDIS_URL": f"redis://{redis_link.address}"}
    for name, value in (SETTINGS | locations).items():
        monkeypatch.setenv(name, value)
    main, models, services = (
        pytest.importorskip(f"fief.{name}") for name in ("db.main", "models", "services.initializer")
    )
    models.Base.metadata.create_all(sqlalchemy.create_engine(f"sqlite:///{tmp_path}/fief.db"))
    initializer = services.Initializer(main.create_main_engine(), main.settings)
    with asyncio.Runner() as runner:
        runner.run(initializer.init_all())
        yield lambda email: runner.run(initializer.create_admin(email))
        runner.run(initializer.engine.dispose())


def test_a_new_user_has_its_roles(create_user, database, redis_link):
    # Fief queues a webhook between the two commits.
    with redis_link.cut("refuse"), suppress(redis.ConnectionError):
        create_user("ann@example.com")
    without_roles = "SELECT email FROM fief_users WHERE id NOT IN (SELECT user_id FROM fief_user_roles)"
    assert database.execute(without_roles).fetchall() == []
