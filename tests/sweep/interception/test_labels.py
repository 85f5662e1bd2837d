"""The labels, effects and replies of requests that real clients send to real servers."""

import tracemalloc

import pytest

from cutheal.harness.faults.sweep_faults import SweepFault
from cutheal.harness.network.protocols.commands import CommandEffect, WireProtocol
from cutheal.harness.sweep.effects.key_value_stores import RedisCommands
from cutheal.harness.sweep.interception.interceptor import Interceptor
from tests.doubles.mysql_server import MISSING, mariadb_server, running_mariadb
from tests.sweep.interception.clients import Clients, once

pytestmark = pytest.mark.takes_long


def summary(request):
    """Return the label and the effect, followed by what is remarkable about the reply."""
    if request.reply is None:
        remarks = ["unanswered" if request.expects_reply else "one-way"]
    else:
        remarks = [
            name for name in ("error", "empty", "in_transaction") if getattr(request.reply, f"is_{name}")
        ]
    return " ".join([f"{request.label}:", request.effect.name.lower(), *remarks])


@pytest.fixture(scope="module")
def mariadb_port(tmp_path_factory):
    pytest.importorskip("pymysql")
    program = mariadb_server() or pytest.skip(MISSING)
    with running_mariadb(program, tmp_path_factory.mktemp("mariadb")) as server:
        yield int(server.address.rpartition(":")[2])


@pytest.mark.parametrize("version", [2, 3], ids=["RESP2", "RESP3"])
def test_redis(clients, redis_port, version):
    source = """
        import contextlib, redis
        client = redis.Redis(port=PORT, protocol=VERSION)
        client.hset("hash", mapping={"a": "*1\\r\\n", "b": ""})
        client.hgetall("hash")
        client.lpop("missing")
        client.pipeline().incr("n").incr("n").expire("n", 60).execute()
        client.pipeline(transaction=False).get("n").zadd("scores", {"a": 1}, incr=True).execute()
        with contextlib.suppress(redis.ResponseError):
            client.evalsha("0" * 40, 0)
        with contextlib.suppress(redis.WatchError), client.pipeline() as watching:
            watching.watch("n")
            client.delete("n")
            watching.multi()
            watching.incr("n").execute()
        subscriber = client.pubsub()
        subscriber.subscribe("one", "two")
        [subscriber.get_message(timeout=60) for _ in range(2)]
        client.publish("one", "news")
        subscriber.ping()
        [subscriber.get_message(timeout=60) for _ in range(2)]
    """
    requests = clients.requests_of(source, PORT=redis_port, VERSION=version)
    assert [summary(request) for request in requests if request.label != "UNWATCH"] == [
        "HSET: unknown",
        "HGETALL: unknown",
        "LPOP: unknown empty",
        "MULTI+INCRBY+EXPIRE+EXEC: unknown",
        "GET+ZADD: unknown",
        "EVALSHA: unknown error",
        "WATCH: control",
        "DEL: unknown",
        "MULTI+INCRBY+EXEC: unknown empty",
        "SUBSCRIBE: control",
        "PUBLISH: unknown",
        "PING: control",
    ]
    assert [server.protocol for server in clients.interceptor.servers()] == [WireProtocol.REDIS]


def test_the_redis_server_says_which_commands_write(clients, redis_port):
    source = """
        import redis
        client = redis.Redis(port=PORT)
        client.hgetall("hash")
        client.lpop("missing")
        client.pipeline().get("n").incr("n").execute()
        client.eval("return 1", 0)
    """
    effects = map(RedisCommands().effect_of, clients.requests_of(source, PORT=redis_port))
    assert [effect.name.lower() for effect in effects] == ["read", "write", "write", "unknown"]


def test_postgresql_with_psycopg(clients, postgresql_url):
    source = """
        import contextlib, psycopg
        install_hooks()
        with psycopg.connect(URL) as db:
            db.execute("CREATE TEMP TABLE stock (n int); INSERT INTO stock VALUES (1)")
            db.execute("UPDATE stock SET n = n + %s WHERE false", [1])
            db.commit()
            with contextlib.suppress(psycopg.Error):
                db.execute("SELECT 1 / %s", [0])
            db.commit()
            db.autocommit = True
            with db.cursor().copy("COPY stock FROM STDIN") as copy:
                copy.write_row([2])
            db.execute("SELECT n FROM stock WHERE n > %s", [0], prepare=True)
    """
    assert list(map(summary, clients.requests_of(source, URL=postgresql_url))) == [
        "BEGIN: control in_transaction",
        "CREATE+INSERT stock: write in_transaction",
        "UPDATE stock: write empty in_transaction",
        "COMMIT: control",
        "BEGIN: control in_transaction",
        "SELECT: read error in_transaction",
        "COMMIT: control error",
        "COPY stock: unknown",
        "COPY DATA: unknown",
        "PREPARE stock: control",
        "SELECT stock: read",
    ]


def test_postgresql_with_asyncpg_which_prepares_without_a_sync(clients, postgresql_url):
    pytest.importorskip("asyncpg")
    source = """
        import asyncio, asyncpg, contextlib
        async def main():
            db = await asyncpg.connect(URL)
            with contextlib.suppress(asyncpg.PostgresError):
                await db.fetch("SELECT * FROM missing")
            await db.executemany("INSERT INTO visits VALUES ($1)", [[1], [2], [1]])
            await db.close()
        asyncio.run(main())
    """
    requests = [
        request for request in clients.requests_of(source, URL=postgresql_url) if request.label != "SYNC"
    ]
    assert list(map(summary, requests)) == [
        "PREPARE missing: control error",
        "PREPARE visits: control",
        "INSERT visits: write",
    ]
    first, second, third = (command.digest for command in requests[-1].commands)
    assert first == third != second


def test_lost_commit_is_rolled_back_and_lost_commit_reply_is_not(clients, postgresql_url):
    source = """
        import psycopg
        with psycopg.connect(URL, autocommit=True) as observer:
            db = psycopg.connect(URL)
            db.execute("INSERT INTO orders VALUES (7)")
            try:
                db.commit()
            except psycopg.OperationalError:
                print(observer.execute("SELECT count(*) FROM orders").fetchone()[0])
    """
    for fault, rows in ((SweepFault.LOSE_REQUEST, "0"), (SweepFault.LOSE_REPLY, "1")):
        clients.interceptor.arm(once(fault, "COMMIT"))
        assert clients.run(source, URL=postgresql_url) == [rows]


def test_mysql(clients, mariadb_port):
    source = """
        import contextlib, pymysql
        flags = pymysql.constants.CLIENT.MULTI_STATEMENTS
        options = {"autocommit": None, "ssl_disabled": True, "client_flag": flags}
        with pymysql.connect(host="127.0.0.1", port=PORT, **options) as db, db.cursor() as cursor:
            cursor.execute("CREATE DATABASE shop; CREATE TABLE shop.stock (n int, note text)")
            db.select_db("shop")
            db.begin()
            cursor.execute("INSERT INTO `stock` VALUES (1, %s)", ["it's; DROP TABLE stock"])
            cursor.execute("SELECT n, note FROM stock")
            cursor.execute("DELETE FROM stock WHERE n = 2")
            db.commit()
            with contextlib.suppress(pymysql.Error):
                cursor.execute("SELECT n FROM missing")
            db.ping()
    """
    requests = clients.requests_of(source, PORT=mariadb_port)
    assert [summary(request) for request in requests if request.label != "SET"] == [
        "CREATE: write",
        "BEGIN: control in_transaction",
        "INSERT stock: write in_transaction",
        "SELECT stock: read in_transaction",
        "DELETE stock: write empty in_transaction",
        "COMMIT: control",
        "SELECT missing: read error",
        "PING: control",
    ]


def test_mysql_prepared_statement(clients, mariadb_port):
    source = """
        import pymysql
        with pymysql.connect(host="127.0.0.1", port=PORT, autocommit=None, ssl_disabled=True) as db:
            def exchange(code, payload, reply_packets):
                db._execute_command(code, payload)
                return [db._read_packet().get_all_data() for _ in range(reply_packets)]
            for _ in range(2):
                statement_id = exchange(22, "SELECT ? FROM information_schema.engines LIMIT 1", 5)[0][1:5]
                exchange(23, statement_id + bytes([0, 1, 0, 0, 0, 0, 1, 1, 0, 42]), 5)
                exchange(25, statement_id, 0)
    """
    requests = [
        request for request in clients.requests_of(source, PORT=mariadb_port) if request.label != "SET"
    ]
    assert list(map(summary, requests)) == 2 * [
        "PREPARE information_schema.engines: control",
        "SELECT information_schema.engines: read",
        "DEALLOCATE: control one-way",
    ]
    assert requests[1].digest == requests[4].digest


def test_http(clients, api):
    source = """
        import http.client
        api = http.client.HTTPConnection("127.0.0.1", PORT)
        def call(*request):
            api.request(*request)
            api.getresponse().read()
        call("POST", "/orders/17/items?key=secret", b"one", {"X-Trace": "a"})
        call("POST", "/orders/17/items?key=secret", b"one", {"X-Trace": "b"})
        call("POST", "/orders/17/items?key=secret", b"two")
        call("POST", "/orders", b"one", {"Idempotency-Key": "a"})
        call("HEAD", "/")
        for path in ("/missing", "/chunked", "/unframed"):
            call("GET", path)
    """
    requests = clients.requests_of(source, PORT=api.server_port)
    assert list(map(summary, requests)) == [
        *["POST /orders/{id}/items?key: write"] * 3,
        "POST /orders: write",
        "HEAD /: read",
        "GET /missing: read error",
        "GET /chunked: read",
        "GET /unframed: read",
    ]
    assert [request.reply.status for request in requests[-3:]] == [404, 200, 200]
    first, retry, other = (request.commands[0].digest for request in requests[:3])
    assert first == retry != other
    assert [request.commands[0].arguments for request in requests[2:4]] == [(), (b"a",)]


def test_memcached_text_protocol(clients, memcached_port):
    pytest.importorskip("pymemcache")
    source = """
        from pymemcache import Client
        client = Client(("127.0.0.1", PORT))
        client.set("n", "1")
        client.set("text", "END\\r\\n", noreply=False)
        client.incr("n", 1)
        client.get_many(["n", "text"])
        client.get("missing")
        client.stats()
        client.raw_command("mg n v", end_tokens="2\\r\\n")
    """
    assert list(map(summary, clients.requests_of(source, PORT=memcached_port))) == [
        "SET: write one-way",
        "SET: write",
        "INCR: write",
        "GET: read",
        "GET: read empty",
        "STATS: read",
        "MG: read",
    ]


def test_memcached_binary_protocol(clients, memcached_port):
    source = """
        import struct
        def command(opcode, key=b""):
            return struct.pack("!BBH4xI12x", 0x80, opcode, len(key), len(key)) + key
        client = socket.create_connection(("127.0.0.1", PORT))
        for request in (command(0x0D, b"missing") + command(0x0A), command(0x04, b"missing")):
            client.sendall(request)
            client.recv(100)
    """
    requests = clients.requests_of(source, PORT=memcached_port)
    assert list(map(summary, requests)) == ["GET+NOOP: read", "DELETE: write empty"]


def test_no_record_prints_passwords_or_payloads_and_previews_redact_passwords(tmp_path, redis_port):
    source = """
        import contextlib, redis
        with contextlib.suppress(redis.RedisError):
            redis.Redis(port=PORT, password="hunter2").ping()
        redis.Redis(port=PORT).set("card", "4111-1111")
    """
    for keeps_previews in (False, True):
        with Interceptor(keeps_previews=keeps_previews) as interceptor:
            Clients(interceptor, tmp_path).run(source, PORT=redis_port)
            requests = interceptor.take_requests()
        assert requests[0].effect is CommandEffect.HANDSHAKE
        assert "hunter2" not in repr(requests)
        assert ("4111-1111" in repr(requests)) is keeps_previews


def test_memory_does_not_grow_with_payloads(clients, redis_port):
    source = """
        import redis
        client = redis.Redis(port=PORT, socket_timeout=None)
        client.set("large", bytes(40_000_000))
        print(len(client.get("large")))
    """
    tracemalloc.start()
    try:
        assert clients.run(source, PORT=redis_port) == ["40000000"]
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 4_000_000
