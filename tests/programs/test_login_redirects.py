"""A redirect to a login page is no success in a replication check or a load, whichever client has sent it."""

from urllib.parse import quote
from urllib.request import ProxyHandler, build_opener

import pytest
import requests

from cutheal import ExternalProgram, Wsgi, http_route
from cutheal.harness.http.request_count import Redirect, RequestCount
from cutheal.harness.programs.rejections import login_rejection, rejection_of


def make_app(_node):
    """Reads are public. A write needs a session, except that of /open."""

    def app(environ, start_response):
        path = environ["PATH_INFO"]
        if environ["REQUEST_METHOD"] == "GET":
            start_response("404 Not Found" if path.startswith("/keys") else "200 OK", [])
        else:
            target = "/done" if path == "/open" else f"/login?next={quote(path)}"
            start_response("302 Found", [("Location", target)])
        return []

    return app


GUARDED = ExternalProgram(Wsgi(make_app))


@pytest.fixture(scope="module")
def guarded(cluster_factory_module):
    return cluster_factory_module(program=GUARDED, nodes=3)


@pytest.mark.parametrize(
    ("path", "location", "is_login"),
    [
        ("/keys/a", "/anmelden?weiter=%2Fkeys%2Fa", True),
        ("/keys/a", "https://id.example/start?rd=http://s1/keys/a", True),
        ("/keys/a", "/session/new", True),
        ("/keys/a", "/keys/a?from=/keys/a", False),
        ("/keys/a", "/catalog-in", False),
        ("/keys/login", "/keys/login", False),
        ("/accounts/register", "/accounts/login", False),
        ("/logout", "/login", False),
        ("/", "/thanks?next=/", False),
    ],
)
def test_a_login_page_has_a_usual_name_or_leads_back(path, location, is_login):
    assert (login_rejection(Redirect("POST", path, 302, location)) is not None) is is_login


def test_a_replication_check_names_the_redirect_before_any_fault(guarded):
    with pytest.raises(ValueError, match=r"write=.*302.*/login"):
        guarded.check_replication(
            "partition", http_route("/keys/{key}"), durable=False, for_s=0.2, within_s=1
        )


@pytest.mark.cluster(program=GUARDED, nodes=1)
@pytest.mark.usefixtures("cluster")
def test_a_load_counts_it_as_an_error(load):
    def write(client):
        client.api.post("/rows" if client.number else "/open")

    with load.run(write, clients=2) as running:
        running.wait_done(2, within_s=60)
        running.wait_failed(2, within_s=60)
    assert load.result.errors.keys() == {"302"}


def test_a_client_that_has_followed_the_redirect_shows_it_too(guarded):
    url = guarded["s1"].api.url
    with requests.Session() as session, build_opener(ProxyHandler({})).open(f"{url}/rows", b"") as of_urllib:
        session.trust_env = False
        assert rejection_of(of_urllib, RequestCount()).status == 302
        assert rejection_of(session.post(f"{url}/rows"), RequestCount()).status == 302
        assert rejection_of(session.post(f"{url}/open"), RequestCount()) is None
        assert rejection_of(session.get(f"{url}/login?next=/rows"), RequestCount()) is None
