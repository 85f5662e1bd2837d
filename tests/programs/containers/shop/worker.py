"""Takes orders out of redis once they are in the database."""

import os

import psycopg
import redis

queue = redis.Redis.from_url(os.environ["REDIS_URL"], decode_responses=True)
with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as database:
    database.execute("CREATE TABLE IF NOT EXISTS orders (number INT PRIMARY KEY)")
    while queue.lmove("taken", "orders"):
        """It ended before these were in the database."""
    while True:
        if order := queue.blmove("orders", "taken", 2):
            database.execute("INSERT INTO orders VALUES (%s) ON CONFLICT DO NOTHING", [int(order)])
            queue.lrem("taken", 1, order)
