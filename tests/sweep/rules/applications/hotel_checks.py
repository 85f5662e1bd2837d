import database
import hotel
import pytest

PLAIN_ROUTES = sorted(
    {rule.rule for rule in hotel.app.url_map.iter_rules() if "POST" in rule.methods} - {"/rpc", "/enter"}
)


@pytest.fixture
def client():
    database.reset(*hotel.TABLES)
    database.add("keys")
    database.add("rooms")
    return hotel.app.test_client()


@pytest.fixture
def ban(client):
    database.add("bans")


@pytest.mark.parametrize("path", PLAIN_ROUTES)
def test_post(client, path):
    assert client.post(path, data={"name": "ann"}).status_code == 200


def test_sample(client):
    assert client.get("/sample").status_code == 200


@pytest.mark.parametrize("method", ["move", "lock"])
def test_rpc(client, method):
    assert client.post("/rpc", data={"method": method}).status_code == 200


def test_a_guest_without_a_ticket(client):
    assert client.post("/enter").status_code == 403


def test_banned_guest(client, ban):
    assert client.post("/enter", data={"ticket": "1"}).status_code == 403
