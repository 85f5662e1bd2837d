import club
import pytest
from asgiref.sync import async_to_sync
from garden.models import Seed


@pytest.fixture(autouse=True)
def seed(db, settings):
    settings.ROOT_URLCONF, settings.MIDDLEWARE = "club", ["club.RecordVisits"]
    Seed.objects.create(id=1)


def test_helper():
    assert club.SeedPage().get_object().id == 1


def test_helper_then_view(rf):
    assert club.SeedPage().get_object().id == 1
    assert club.SeedPage.as_view()(rf.get("/")).status_code == 200


def test_allowed_then_refused(rf):
    assert [club.enter(rf.get("/", {"id": number})).status_code for number in (2, 1)] == [200, 403]


def test_replant(rf):
    assert club.replant(rf.post("/", {"id": 1}, "application/json")).status_code == 200


def test_visited(client):
    assert client.post("/visited").status_code == 200


def test_asgi(async_client):
    async def post():
        return await async_client.post("/visited")

    assert async_to_sync(post)().status_code == 200


def test_touch(client, settings):
    settings.MIDDLEWARE = ["club.RecordVisits", "club.CallViews"]
    assert client.post("/touch").status_code == 200


def test_found():
    club.found()


def test_new_pot(rf):
    assert club.NewPot.as_view()(rf.post("/", {"seeds": [1]})).status_code == 302


def test_new_tray(rf):
    assert club.NewTray.as_view()(rf.post("/", {"seeds": [1]})).status_code == 302
