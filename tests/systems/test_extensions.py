"""`extensions=` selects a PostgreSQL server on which CREATE EXTENSION works, after any event."""

from dataclasses import replace

import pytest

from cutheal import DRILLS, NotInstalled, ProgramError
from cutheal.systems import Patroni, Postgres
from cutheal.systems.downloads import NotFetched
from tests.systems.applications import PostgresApplication
from tests.systems.contract import WITHIN_REAL_S, require
from tests.systems.fetched import EXTENSIONS, POSTGRES

pytestmark = pytest.mark.slow

MIGRATION = """
CREATE EXTENSION vector; CREATE EXTENSION postgis; CREATE EXTENSION pg_trgm;
CREATE TABLE shops (embedding vector(2), place geometry(Point, 4326));
CREATE INDEX ON shops USING hnsw (embedding vector_l2_ops);
CREATE INDEX ON shops USING gist (place);
"""
INSERT = """
INSERT INTO shops VALUES ('[3,4]', 'SRID=4326;POINT(1 0)')
RETURNING embedding <-> '[0,0]', round(ST_X(ST_Transform(place, 3857)))
"""


@pytest.mark.parametrize(("system", "events"), [(Postgres, DRILLS), (Patroni, ["switchover"])])
def test_fetched_extensions_work_after_each_event(cluster_factory, system, events):
    described = system(version=f"postgres:{POSTGRES[0]}", extensions=[*EXTENSIONS, "pg_trgm"])
    cluster = cluster_factory(program=require(described))
    client = PostgresApplication(cluster.primary_url, [])
    client.execute(MIGRATION)
    for event in events:
        cluster.drill(event, lambda: client.execute(INSERT), within_real_s=WITHIN_REAL_S)
        assert client.execute(INSERT) == [(5, 111319)]
    with pytest.raises(ProgramError, match="postgis"):
        cluster["pg1"].restart(program=replace(described, extensions=["pg_trgm"]))


@pytest.mark.parametrize("system", [Postgres, Patroni])
def test_an_installed_server_is_only_checked(system):
    assert replace(require(system()), extensions=["uuid-ossp"]).programs("")
    with pytest.raises(NotInstalled, match=r"^extensions: absent .*$"):
        system(extensions=["absent"]).programs("")


def test_a_named_version_is_fetched_if_the_installed_one_lacks_an_extension(monkeypatch):
    plain = require(Postgres(version=POSTGRES[0])).installation()
    extended = require(Postgres(version=POSTGRES[0], extensions=EXTENSIONS))
    monkeypatch.setenv("PATH", str(plain.server.parent))
    assert extended.installation() != plain
    with pytest.raises(NotInstalled, match="apt install") as raised:
        replace(extended, bin_dir=plain.server.parent).prepare(pytest.fail)
    assert not isinstance(raised.value, NotFetched)


@pytest.mark.parametrize("extensions", ["vector", None, [1], ["../vector"], ["pgvector"], ["vektor"]])
def test_a_wrong_name_is_an_error_that_is_never_skipped(extensions):
    with pytest.raises(ProgramError, match=r"^.*extensions: .*$") as raised:
        replace(require(Postgres(version=POSTGRES[0])), extensions=extensions).prepare(pytest.fail)
    assert not isinstance(raised.value, NotInstalled)


@pytest.mark.parametrize("system", [Postgres, Patroni])
def test_extensions_are_an_attribute_that_a_copy_keeps(system):
    assert tuple(replace(system(extensions=["pg_trgm"]), nodes=3).extensions) == ("pg_trgm",)
