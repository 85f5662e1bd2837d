"""Django responds with 400 if the database fails while it saves a session. The test is expected to fail.

pip install django==6.1.4
"""

import pytest

django = pytest.importorskip("django")
conf, http, management, test, urls = (
    pytest.importorskip(f"django.{name}") for name in ("conf", "http", "core.management", "test", "urls")
)


def count_visit(request):
    request.session["visits"] = request.session.get("visits", 0) + 1
    return http.HttpResponse()


urlpatterns = [urls.path("visits", count_visit)]


@pytest.fixture
def client(tmp_path):
    conf.settings.configure(
        SECRET_KEY="only for this test",
        ALLOWED_HOSTS=["testserver"],
        ROOT_URLCONF=__name__,
        INSTALLED_APPS=["django.contrib.sessions"],
        MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": tmp_path / "db"}},
    )
    django.setup()
    management.call_command("migrate", verbosity=0)
    return test.Client(raise_request_exception=False)


@pytest.mark.sweep_fault("reset", request="UPDATE django_session")
def test_a_database_failure_is_not_blamed_on_the_client(client):
    assert client.post("/visits").status_code == 200
    assert client.post("/visits").status_code in (200, 500)
