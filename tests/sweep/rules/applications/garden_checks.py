import os

import pytest
from django.utils import timezone
from garden import views
from garden.models import Ban, Seed

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def seeds():
    count = int(os.environ.get("SEEDS", "2"))
    Seed.objects.bulk_create(Seed(id=number + 1, sown_at=timezone.now()) for number in range(count))


def test_enter(client):
    Ban.objects.create()
    assert client.post("/enter").status_code == 403


@pytest.mark.parametrize("route", ["sow", "count_in_transaction", "cached"])
def test_post(client, route):
    assert client.post(f"/{route}").status_code == 200


def test_visit(client):
    assert [client.post("/visit").status_code for _ in range(2)] == [200, 200]


def test_plant(client):
    assert client.post("/plant", {"seeds": [1]}).status_code == 302


def test_query_count(client, django_assert_num_queries):
    with django_assert_num_queries(5):  # SAVEPOINT, SELECT, INSERT, INSERT, RELEASE SAVEPOINT
        client.post("/repot")


@pytest.mark.django_db(transaction=True)
def test_real_commits(client):
    assert client.post("/repot").status_code == 200


def test_direct_show(rf):
    assert views.show(rf.get("/")).status_code == 200


def test_direct_allowed_vote(rf):
    assert views.vote(rf.post("/")).status_code == 200


def test_direct_vote(rf):
    Ban.objects.create()
    assert views.vote(rf.post("/")).status_code == 403


def test_direct_plant(rf):
    assert views.plant(rf.post("/", {"seeds": [1]})).status_code == 302


def test_direct_redirect(rf):
    assert views.members_only(rf.get("/")).status_code == 302
