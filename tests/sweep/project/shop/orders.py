"""The work of the endpoints that the Flask and Starlette applications share. Each returns a status."""

import psycopg
import redis

from shop.clients import connect_database, store


def _touch_session():
    with connect_database(autocommit=True) as connection:
        connection.execute("INSERT INTO visits VALUES (1)")


def browse():
    _touch_session()
    return 200


def buggy_order():
    with connect_database() as connection:
        connection.execute("INSERT INTO orders VALUES (1)")
        connection.commit()
        connection.execute("INSERT INTO order_lines VALUES (1)")
    return 201


def correct_order():
    _touch_session()
    with connect_database() as connection:
        connection.execute("INSERT INTO orders VALUES (1)")
        connection.execute("INSERT INTO order_lines VALUES (1)")
    return 201


def buggy_login():
    try:
        store.get("session")
    except redis.RedisError, psycopg.Error:
        return 401
    return 200


def correct_login():
    try:
        store.get("session")
    except redis.ConnectionError:
        return 503
    return 200


ENDPOINTS = {
    "/buggy/orders": buggy_order,
    "/correct/orders": correct_order,
    "/buggy/login": buggy_login,
    "/correct/login": correct_login,
}
