"""`POST /17` orders number 17; `GET /` lists all orders that are in the database."""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg
import redis


class Shop(BaseHTTPRequestHandler):
    def do_POST(self):
        queue = redis.Redis.from_url(os.environ["REDIS_URL"], socket_timeout=2, socket_connect_timeout=2)
        try:
            queue.rpush("orders", self.path.strip("/"))
            self.answer(202, "")
        except redis.RedisError as error:
            self.answer(503, str(error))

    def do_GET(self):
        try:
            with psycopg.connect(os.environ["DATABASE_URL"]) as database:
                rows = database.execute("SELECT number FROM orders ORDER BY number").fetchall()
            self.answer(200, " ".join(str(number) for (number,) in rows))
        except psycopg.Error as error:
            self.answer(503, str(error))

    def answer(self, status, text):
        self.send_response(status)
        self.send_header("Content-Length", str(len(text.encode())))
        self.end_headers()
        self.wfile.write(text.encode())


ThreadingHTTPServer(("", 8000), Shop).serve_forever()
