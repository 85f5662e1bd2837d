"""A test chooses how its SQL server treats text and time, and cutheal's own statements do not interfere."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from cutheal import ProgramError
from cutheal.systems import Galera, MySQL, Patroni, Postgres
from tests.systems.contract import require, within_s
from tests.systems.fetched import MYSQL

pytestmark = pytest.mark.slow

ICU = {"locale_provider": "icu", "icu_locale": "en-US"}

HELD_IN_MYSQL = "SELECT count(*) FROM information_schema.processlist WHERE info LIKE 'INSERT%'"
HELD_IN_POSTGRES = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"


@pytest.mark.parametrize(
    ("system", "settings", "expected"),
    [
        (Postgres, {}, ("é", "B")),
        (Postgres, {"LC_CTYPE": "'C'"}, ("É", "B")),
        (Postgres, {"locale": "C.UTF-8"}, ("é", "B")),
        (Postgres, ICU, ("é", "a")),
        (Patroni, ICU, ("é", "a")),
    ],
)
def test_the_locale_decides_case_and_order(cluster_factory, system, settings, expected):
    node = cluster_factory(program=require(system(1, settings=settings))).leader()
    assert node.api.query("SELECT lower('É'), least('a', 'B')") == [expected]
    with pytest.raises(ProgramError, match="locale"):
        node.restart(program=system(1, settings={"locale": "POSIX"}))


@pytest.mark.parametrize("name", ["locale", "locale_provider"])
@pytest.mark.parametrize("system", [Postgres, Patroni])
def test_an_unknown_locale_gets_one_line(cluster_factory, system, name):
    with pytest.raises(ProgramError, match=r"^.*elvish.*$"):
        cluster_factory(program=replace(require(system(1)), settings={name: "elvish"}))


@pytest.mark.parametrize("system", [MySQL(1), MySQL(1, version=MYSQL[0]), Galera(1), Galera(1, user="shop")])
def test_a_collation_and_a_time_zone_reach_the_database(cluster_factory, system):
    settings = {"collation-server": "latin2_bin", "default_time_zone": "Asia/Tokyo"}
    api = cluster_factory(program=replace(require(system), settings=settings)).nodes[0].api
    assert api.query("SELECT @@collation_database, hour(from_unixtime(0))") == [("latin2_bin", "9")]


@pytest.mark.parametrize(
    ("system", "held"),
    [(Postgres(), HELD_IN_POSTGRES), (MySQL(), HELD_IN_MYSQL), (MySQL(version=MYSQL[0]), HELD_IN_MYSQL)],
    ids=["postgres", "installed", "fetched"],
)
def test_a_probe_moves_the_log_but_reading_positions_during_a_hold_does_not(cluster_factory, system, held):
    cluster = cluster_factory(program=require(system))
    leader, replica = cluster.nodes

    def position():
        return system.log_positions(leader, [replica], None)[leader]

    leader.api.query("CREATE TABLE orders (id int)")
    before = position()
    system.write(leader, [replica], None)
    assert position() > before
    assert system.hold_writes(leader)
    with ThreadPoolExecutor(1) as pool:

        def write_and_count_held():  # PostgreSQL applies a changed setting a little later.
            pool.submit(leader.api.query, "INSERT INTO orders VALUES (1)")
            return int(leader.api.value(held))

        cluster.wait_until(write_and_count_held, bool, within_s=within_s(cluster))
        pool.shutdown(wait=False, cancel_futures=True)
        positions = [position() for _ in range(4)]
        assert len(set(positions)) < len(positions)  # A server sometimes logs something by itself.
        leader.kill()
