"""django-helpdesk records a vote without counting it if the database fails. The test is expected to fail.

pip install django-helpdesk==2.6.1 django==6.1.4
"""

import pytest

pytest.importorskip("helpdesk")
django = pytest.importorskip("django")
apps, conf, management, test, urls = (
    pytest.importorskip(f"django.{name}") for name in ("apps", "conf", "core.management", "test", "urls")
)

CONTRIB = ["auth", "contenttypes", "sessions", "sites"]
MIDDLEWARE = ["sessions.middleware.SessionMiddleware", "auth.middleware.AuthenticationMiddleware"]

urlpatterns = []  # helpdesk's can be imported only after Django is set up


@pytest.fixture
def item(tmp_path):
    conf.settings.configure(
        SECRET_KEY="only for this test",
        ALLOWED_HOSTS=["testserver"],
        ROOT_URLCONF=__name__,
        HELPDESK_TEAMS_MODE_ENABLED=False,
        INSTALLED_APPS=[*(f"django.contrib.{name}" for name in CONTRIB), "helpdesk"],
        MIDDLEWARE=[f"django.contrib.{name}" for name in MIDDLEWARE],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": tmp_path / "db"}},
    )
    django.setup()
    management.call_command("migrate", verbosity=0)
    urlpatterns.append(urls.path("", urls.include("helpdesk.urls")))
    category = apps.apps.get_model("helpdesk.KBCategory").objects.create(slug="printers")
    return category.kbitem_set.create(title="Paper jam")


@pytest.mark.sweep_fault("reset", request="UPDATE helpdesk_kbitem")
def test_a_recorded_vote_is_counted(item):
    client = test.Client(raise_request_exception=False)
    client.force_login(apps.apps.get_model("auth.User").objects.create(username="voter"))
    client.post(f"/kb/{item.pk}/vote/up/")
    item.refresh_from_db()
    assert item.votes == item.voted_by.count()
