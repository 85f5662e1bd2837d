"""Faults in an ordinary compose project: a web service, a worker, Redis and PostgreSQL."""

from pathlib import Path

import psycopg
import pytest

from cutheal import ApiError, Compose

SHOP = Compose(Path(__file__).parent / "shop/compose.yaml")
SOON_S = 60
pytestmark = [pytest.mark.usefixtures("compose_tool"), pytest.mark.takes_long]


@pytest.fixture(scope="module")
def shop(shop_images, cluster_factory_module):
    """Start the services once for all tests, each of which uses its own order numbers."""
    shop = cluster_factory_module(nodes=SHOP)
    order(shop, 0)
    shop.wait_until(is_stored(shop, 0), True, within_s=SOON_S)  # the worker has created its table
    return shop


def order(shop, number):
    """Place an order and return the HTTP status, which is 503 if Redis does not accept it."""
    try:
        return shop["web"].api.post(f"/{number}").status_code
    except ApiError as refused:
        return refused.status


def is_stored(shop, number):
    return lambda: str(number) in shop["web"].api.get("/").text.split()


def test_the_worker_starts_only_when_the_database_is_reachable(shop):
    """The database's temporary server passes the health check too, but listens only on a Unix socket."""
    assert "psycopg" not in shop["worker"].log.path.read_text()  # no traceback


def test_orders_are_kept_while_the_worker_cannot_reach_the_database(shop):
    with shop.partition(["worker"], ["db"]):
        assert order(shop, 1) == 202
        assert not is_stored(shop, 1)()
    shop.wait_until(is_stored(shop, 1), True, within_s=SOON_S)


def test_an_order_is_refused_while_responses_from_redis_are_cut(shop):
    with shop.cut("redis", "web"):
        assert order(shop, 2) == 503
    assert order(shop, 3) == 202
    shop.wait_until(is_stored(shop, 3), True, within_s=SOON_S)


def test_redis_still_has_its_orders_after_a_crash(shop):
    with shop.partition(["worker"], ["redis", "db"]):
        order(shop, 4)
        shop["redis"].kill()
        assert order(shop, 5) == 503
    shop["redis"].restart()
    shop.wait_until(is_stored(shop, 4), True, within_s=SOON_S)


@pytest.mark.usefixtures("can_pause")
def test_a_paused_database_does_not_block_orders(shop):
    shop["db"].pause()
    assert order(shop, 6) == 202
    with pytest.raises(ApiError):
        shop["web"].api.get("/")
    shop["db"].resume()
    shop.wait_until(is_stored(shop, 6), True, within_s=SOON_S)


def test_the_database_can_be_queried_from_the_test_and_from_its_container(shop):
    with psycopg.connect(
        host="localhost", port=shop["db"].port_of(5432), user="shop", password="secret", connect_timeout=20
    ) as database:
        assert database.execute("SELECT current_database()").fetchone() == ("shop",)
    result = shop.host("db").run(["psql", "-h", "localhost", "-U", "shop", "-w", "-c", "SELECT 1"])
    assert result.returncode == 2  # psql connected, and was asked for the password


def test_a_wiped_database_starts_empty(shop):
    order(shop, 7)
    shop.wait_until(is_stored(shop, 7), True, within_s=SOON_S)
    shop["db"].restart(wipe=True)
    with pytest.raises(ApiError, match='relation "orders" does not exist'):
        shop["web"].api.get("/")
    shop["worker"].restart()
    order(shop, 8)
    shop.wait_until(is_stored(shop, 8), True, within_s=SOON_S)
    assert not is_stored(shop, 7)()
