import uuid

import pytest
from shop.starlette_app import app
from starlette.testclient import TestClient

client = TestClient(app)


def test_browse():
    assert client.get("/").status_code == 200


@pytest.mark.parametrize("twin", ["buggy", "correct"])
def test_order(twin):
    assert client.post(f"/{twin}/orders/{uuid.uuid4()}").status_code == 201


@pytest.mark.parametrize("twin", ["buggy", "correct"])
def test_login(twin):
    assert client.post(f"/{twin}/login/{uuid.uuid4()}").status_code == 200
