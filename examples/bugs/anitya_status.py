"""Anitya responds with 400 if an upstream site fails. The test is expected to fail.

pip install anitya==2.3.0
"""

import sys

import pytest

from cutheal import Command, ExternalProgram

app, config, database = (pytest.importorskip(f"anitya.{name}") for name in ("app", "config", "db"))


@pytest.mark.filterwarnings("ignore")  # Anitya causes warnings, which this repository turns into errors.
def test_a_failure_of_the_upstream_site_is_not_blamed_on_the_client(cluster_factory, link, tmp_path):
    (tmp_path / "lamp-1.0.tar.gz").touch()
    serve = [sys.executable, "-m", "http.server", "--directory", str(tmp_path), "--bind", "{host}", "{port}"]
    upstream = link(cluster_factory(program=ExternalProgram(Command(serve)), nodes=1)["s1"].address)

    anitya = app.create({**config.config, "SQLALCHEMY_DATABASE_URI": f"sqlite:///{tmp_path}/db"})
    with anitya.app_context():
        database.Project.metadata.create_all(database.db.manager.engine)
        url = f"http://{upstream.address}/"
        project = database.Project(name="lamp", homepage=url, version_url=url, backend="folder")
        database.db.session.add(project)
        database.db.session.commit()

    def check_versions():
        # With `test`, Anitya publishes no message, so it needs no broker.
        return anitya.test_client().post("/api/version/get", data={"id": 1, "test": True})

    assert check_versions().json == {"versions": ["1.0"]}
    with upstream.cut("refuse"):
        assert not 400 <= check_versions().status_code < 500
