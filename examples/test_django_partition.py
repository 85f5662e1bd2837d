"""Three Django nodes, each with its own SQLite database, catch up after a partition.

Copy this file as it is. It needs `pip install django`. For a project of your own, replace
`settings.configure()` with `Wsgi(make_app, env={"DJANGO_SETTINGS_MODULE": ..., "DATA_DIR": "{data_dir}"})`.
"""

import os
import threading
from contextlib import suppress

import pytest
import requests

from cutheal import ConditionNotMet, ExternalProgram, Wsgi

pytest.importorskip("django", reason="no django (pip install django)")

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import JsonResponse
from django.urls import path


def query(statement, *values):
    with connection.cursor() as cursor:
        return cursor.execute(statement, values).fetchall()


def notes(request, title=None):
    if request.method == "PUT":
        query("INSERT OR IGNORE INTO notes VALUES (%s, %s)", title, request.body.decode())
    return JsonResponse(dict(query("SELECT title, text FROM notes")))


def send_notes(address):
    sent = set()
    while True:
        for title, text in set(query("SELECT title, text FROM notes")) - sent:
            with suppress(requests.RequestException):
                requests.put(f"http://{address}/notes/{title}", text, timeout=0.5).raise_for_status()
                sent.add((title, text))
            if (title, text) not in sent:
                print(f"could not send {title} to {address}")
            if os.environ.get("RETRY") == "never":
                sent.add((title, text))
        threading.Event().wait(0.1)  # The application's interval between rounds.


urlpatterns = [path("notes", notes), path("notes/<title>", notes)]


def make_app(node):
    # Django's default, db.sqlite3 beside manage.py, would be one database for all nodes.
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": f"{node.data_dir}/db.sqlite3"}
    settings.configure(DATABASES={"default": database}, ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"])
    application = get_wsgi_application()
    query("CREATE TABLE IF NOT EXISTS notes (title text PRIMARY KEY, text text)")
    for address in node.links.values():
        threading.Thread(target=send_notes, args=[address], daemon=True).start()
    return application


NOTES = ExternalProgram(Wsgi(make_app), data="/notes", boot_real_s=60)


def write_behind_a_partition(cluster):
    s1, s2, s3 = cluster.nodes
    with cluster.partition([s1, s2], [s3]):
        s3.api.put("/notes/shopping", "tea")
        for address in s3.plan.links.values():
            s3.log.wait_for(f"could not send shopping to {address}")
        assert s1.api.get("/notes").json() == {}


@pytest.mark.cluster(program=NOTES, nodes=3)
def test_a_note_arrives_after_the_heal(cluster):
    write_behind_a_partition(cluster)
    cluster.wait_converged(within_s=10)
    assert cluster["s1"].api.get("/notes").json() == {"shopping": "tea"}


def test_without_retries_it_never_arrives(cluster_factory, monkeypatch):
    monkeypatch.setenv("RETRY", "never")
    cluster = cluster_factory(program=NOTES, nodes=3)
    write_behind_a_partition(cluster)
    with pytest.raises(ConditionNotMet, match="shopping"):
        cluster.wait_converged(within_s=1)
