import asyncio

import kiosk
import pytest
from litestar.testing import TestClient


@pytest.fixture
def client():
    for table in ("orders", "order_lines"):
        asyncio.run(kiosk.execute(f"DELETE FROM {table}"))
    with TestClient(kiosk.app) as client:
        yield client


def test_order(client):
    assert client.post("/orders/7").status_code == 201
