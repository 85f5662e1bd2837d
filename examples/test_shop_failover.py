"""A web application on Patroni and Redis Sentinel, with one mistake that only a failover shows.

Copy this file as it is. It needs `apt install patroni python3-etcd etcd-server postgresql redis-server` and
`pip install flask redis "psycopg[binary]"`.
"""

import os

import pytest

from cutheal import ApiError, ExternalProgram, Wsgi
from cutheal.systems import Patroni, RedisSentinel

flask = pytest.importorskip("flask", reason="no Flask (pip install flask)")
psycopg = pytest.importorskip("psycopg", reason='no psycopg (pip install "psycopg[binary]")')
redis = pytest.importorskip("redis", reason="no Python package redis (pip install redis)")


def make_shop(node):
    app = flask.Flask("shop")
    addresses = [address.split(":") for address in os.environ["SENTINELS"].split(",")]
    sentinels = redis.Sentinel(addresses, socket_timeout=1)
    if node.name == "naive":
        carts = redis.Redis(*sentinels.discover_master("mymaster"), socket_timeout=1)
    else:
        carts = sentinels.master_for("mymaster")

    def database():
        return psycopg.connect(os.environ["DATABASE_URL"], autocommit=True, connect_timeout=2)

    with database() as connection:
        connection.execute("CREATE TABLE IF NOT EXISTS orders (number bigint)")

    @app.post("/cart/<item>")
    def add_to_cart(item):
        return {"items": carts.rpush("cart", item)}

    @app.post("/orders/<int:number>")
    def place_order(number):
        with database() as connection:
            connection.execute("INSERT INTO orders VALUES (%s)", [number])
        return "ok"

    @app.get("/orders")
    def list_orders():
        with database() as connection:
            return flask.jsonify([number for (number,) in connection.execute("SELECT number FROM orders")])

    return app


SETTINGS = {"DATABASE_URL": "{url[db]}", "SENTINELS": "{addresses[cache]}"}
SHOP = ExternalProgram(Wsgi(make_shop, env=SETTINGS, netns=True), after=["shop"], boot_real_s=60)
DATABASE = Patroni(settings={"synchronous_mode": True})  # Otherwise a failover can lose the latest orders.
NODES = {"db": DATABASE, "cache": RedisSentinel(), "shop": SHOP, "naive": SHOP}


@pytest.fixture(scope="module")
def cluster(cluster_factory_module):
    return cluster_factory_module(nodes=NODES)


def test_orders_survive_a_failover_of_the_database(cluster):
    shop = cluster["shop"].api
    cluster["db"].drill("kill", lambda n: shop.post(f"/orders/{n}"), done=lambda: shop.get("/orders").json())


def test_only_a_client_that_asks_the_sentinels_again_follows_a_failover(cluster):
    shop, naive = cluster["shop"].api, cluster["naive"].api
    assert naive.post("/cart/tea").json() == {"items": 1}
    old = cluster["cache"].leader()
    cluster["cache"].fail_over()
    old.restart()
    cluster.wait_ready(within_s=120)

    assert shop.post("/cart/milk").json() == {"items": 2}
    with pytest.raises(ApiError):
        naive.post("/cart/sugar")
    cluster["naive"].log.wait_for("ReadOnlyError")
