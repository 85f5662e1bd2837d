"""The test setup that the environment selects."""

import os

POSTGRESQL_PORT = int(os.environ["SHOP_POSTGRESQL_PORT"])
DATABASE_NAME = os.environ["CORPUS_DATABASE_NAME"]
USES_SQLITE = os.environ["CORPUS_DATABASE"] == "sqlite"
ROLLS_BACK = os.environ["CORPUS_ISOLATION"] == "rolled_back"
SQLITE_FILE = ":memory:" if ROLLS_BACK else f"{DATABASE_NAME}.sqlite3"


def database_url(sqlite_driver, postgresql_driver):
    if USES_SQLITE:
        return f"sqlite+{sqlite_driver}:///{SQLITE_FILE}"
    return f"postgresql+{postgresql_driver}://postgres@127.0.0.1:{POSTGRESQL_PORT}/{DATABASE_NAME}"
