import uuid

import pytest
from shop.flask_app import app

client = app.test_client()


def test_browse():
    assert client.get("/").status_code == 200


@pytest.mark.parametrize("twin", ["buggy", "correct"])
def test_order(twin):
    assert client.post(f"/{twin}/orders/{uuid.uuid4()}").status_code == 201


@pytest.mark.parametrize("twin", ["buggy", "correct"])
def test_login(twin):
    assert client.post(f"/{twin}/login/{uuid.uuid4()}").status_code == 200
