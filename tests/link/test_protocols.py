"""A selected request is executed or withheld as a whole, however many round trips its protocol needs."""

import asyncio
import socket
import struct
from contextlib import closing

import pytest

from cutheal import FaultNotApplied
from cutheal.harness.link.proxy.held_request import CONTINUE
from cutheal.harness.network.forwarding.pipe import DELAY_BUFFER_BYTES
from tests.doubles.mysql_server import MISSING, mariadb_server, running_mariadb
from tests.link.ends import DEADLINE_S, assert_reset, assert_silent, passes, receive
from tests.sweep.servers import running_postgresql, running_redis

INSERT = "INSERT INTO orders VALUES ($1)"
HEAD = b"POST /orders HTTP/1.1\r\nContent-Length: 4\r\n\r\n"
EXPECTING_HEAD = b"POST /orders HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n"
CREATED = b"HTTP/1.1 201 Created\r\nContent-Length: 0\r\n\r\n"


@pytest.fixture(scope="module")
def postgresql_url():
    with running_postgresql() as port:
        yield f"postgresql://postgres@127.0.0.1:{port}/postgres"


@pytest.fixture
def database(link, postgresql_url):
    """Return a link to PostgreSQL, and a function that returns the rows of an empty table directly."""
    with pytest.importorskip("psycopg").connect(postgresql_url, autocommit=True) as direct:
        direct.execute("TRUNCATE orders")
        yield link(postgresql_url), lambda: [row for (row,) in direct.execute("SELECT id FROM orders")]


def with_asyncpg(url, scenario):
    asyncpg = pytest.importorskip("asyncpg")

    async def run():
        client = await asyncpg.connect(url)
        try:
            await scenario(client, (asyncpg.ConnectionDoesNotExistError, ConnectionError))
        finally:
            client.terminate()

    asyncio.run(run())


@pytest.mark.parametrize(
    ("selection", "earlier", "rows"),
    [
        ({"matching": "INSERT"}, [], [1]),
        ({"times": 1}, [], [1]),
        ({"matching": "INSERT"}, [0], [0, 1]),
        ({"matching": "INSERT", "after": 1}, [], [1, 2]),
    ],
    ids=["by its text", "by its number", "prepared before the cut", "counted once"],
)
def test_a_prepared_statement_is_executed_before_its_reply_is_lost(database, selection, earlier, rows):
    server, read_rows = database

    async def scenario(client, errors):
        for row in earlier:
            await client.execute(INSERT, row)
        with server.cut("lose_replies", reset=True, **selection), pytest.raises(errors):  # noqa: PT012
            for row in (1, 2, 3):
                await client.execute(INSERT, row)

    with_asyncpg(server.url, scenario)
    server.wait_until(read_rows, rows, within_real_s=DEADLINE_S)


def test_a_lost_execution_of_a_prepared_statement_has_no_effect(database):
    server, read_rows = database

    async def scenario(client, errors):
        with server.cut("reset", matching="INSERT", after=1):
            await client.execute(INSERT, 1)
            with pytest.raises(errors):
                await client.execute(INSERT, 2)

    with_asyncpg(server.url, scenario)
    assert read_rows() == [1]


def test_a_statement_that_is_only_prepared_is_not_hit(database):
    server, _ = database

    async def scenario(client, _errors):
        with pytest.raises(FaultNotApplied, match="prepared"), server.cut("lose_replies", matching="INSERT"):
            await client.prepare(INSERT)

    with_asyncpg(server.url, scenario)


def test_a_batch_is_committed_before_its_reply_is_lost(database):
    """The server responds to the first rows long before the client sends the Sync that commits them."""
    server, read_rows = database
    rows = list(range(50_000))

    async def scenario(client, errors):
        with server.cut("lose_replies", matching="INSERT", reset=True), pytest.raises(errors):
            await client.executemany(INSERT, [(row,) for row in rows])

    with_asyncpg(server.url, scenario)
    server.wait_until(lambda: len(read_rows()), len(rows), within_real_s=DEADLINE_S)


def test_the_data_of_a_copy_arrives_before_its_reply_is_lost(database):
    psycopg = pytest.importorskip("psycopg")
    server, read_rows = database
    with (
        psycopg.connect(server.url, autocommit=True) as client,
        server.cut("lose_replies", matching="COPY", reset=True),
        pytest.raises(psycopg.OperationalError),
        client.cursor().copy("COPY orders FROM STDIN") as copy,
    ):
        copy.write_row([7])
    server.wait_until(read_rows, [7], within_real_s=DEADLINE_S)


def test_a_statement_prepared_in_mysql_is_executed_before_its_reply_is_lost(link, tmp_path):
    pymysql = pytest.importorskip("pymysql")
    program = mariadb_server() or pytest.skip(MISSING)
    with running_mariadb(program, tmp_path) as mariadb:
        server = link(mariadb.address)
        with closing(pymysql.connect(host=server.host, port=server.port, ssl_disabled=True)) as client:
            # PyMySQL has no prepared statements, so the test sends COM_STMT_PREPARE and COM_STMT_EXECUTE.
            with server.cut("lose_replies", matching="CREATE", reset=True):
                client._execute_command(22, b"CREATE DATABASE shop")
                statement_id = client._read_packet().get_bytes(1, 4)
                client._execute_command(23, statement_id + struct.pack("<BI", 0, 1))
                with pytest.raises(pymysql.OperationalError):
                    client._read_packet()
            server.wait_until((tmp_path / "data" / "shop").exists, True, within_real_s=DEADLINE_S)


def test_a_queued_redis_command_is_executed_before_its_reply_is_lost(link):
    redis = pytest.importorskip("redis")
    with running_redis() as port, redis.Redis(port=port) as direct:
        server = link(("127.0.0.1", port))
        client = redis.Connection(host=server.host, port=server.port)
        with server.cut("lose_replies", matching="INCR", reset=True):
            for command in ("MULTI", "INCR visits"):
                client.send_command(*command.split())
                client.read_response()
            client.send_command("EXEC")
            with pytest.raises(redis.ConnectionError):
                client.read_response()
        assert direct.get("visits") == b"1"


@pytest.mark.parametrize("reset", [True, False])
def test_100_continue_passes_and_the_final_response_is_lost(ends, reset):
    client, server = ends.pair()
    with ends.link.cut("lose_replies", matching="POST /", reset=reset):
        passes(client, server, EXPECTING_HEAD)
        passes(server, client, CONTINUE)
        passes(client, server, b"lamp")
        server.sendall(CREATED)
        assert_reset(client) if reset else assert_silent(client)


def test_a_final_response_that_precedes_the_body_is_lost(ends):
    client, server = ends.pair()
    with ends.link.cut("lose_replies", matching="POST /", reset=True):
        passes(client, server, EXPECTING_HEAD)
        server.sendall(b"HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n")
        assert_reset(client)


@pytest.mark.parametrize("head", [HEAD, EXPECTING_HEAD], ids=["plain", "expecting"])
@pytest.mark.parametrize("fault", ["respond", "reset", "lose_requests"])
def test_the_server_gets_nothing_of_a_request_that_matches_in_its_body(ends, fault, head):
    client, server = ends.pair()
    link = ends.link
    with link.respond(503, matching="lamp") if fault == "respond" else link.cut(fault, matching="lamp"):
        client.sendall(head)
        if head == EXPECTING_HEAD:
            assert receive(client, len(CONTINUE)) == CONTINUE
        assert_silent(server)
        client.sendall(b"lamp")
        if fault == "respond":
            assert receive(client, 12) == b"HTTP/1.1 503"
    assert server.recv(1) == b""


def test_a_held_request_that_does_not_match_arrives_whole_and_is_continued_once(ends):
    client, server = ends.pair()
    with ends.link.respond(503, matching="lamp"):
        client.sendall(EXPECTING_HEAD)
        assert receive(client, len(CONTINUE)) == CONTINUE
        client.sendall(b"desk")
        assert receive(server, len(HEAD) + 4) == HEAD + b"desk"
        passes(server, client, CREATED)
        client.sendall(HEAD + b"lamp")


@pytest.mark.parametrize("cause", ["heal", "close", "size"])
def test_an_incomplete_request_is_not_held_for_ever(ends, cause):
    client, server = ends.pair()
    start = b"POST / HTTP/1.1\r\nContent-Length: 999999999\r\n\r\n"
    fault = ends.link.respond(503, matching="lamp")
    client.sendall(start)
    assert_silent(server)
    if cause == "close":
        client.shutdown(socket.SHUT_WR)
        assert receive(server, len(start)) == start
    elif cause == "size":
        client.sendall(bytes(DELAY_BUFFER_BYTES))
        assert len(receive(server, len(start) + DELAY_BUFFER_BYTES)) > DELAY_BUFFER_BYTES
        passes(client, server, b"lamp")  # too late to answer it in the server's place
    with pytest.raises(FaultNotApplied):
        fault.heal()
    if cause == "heal":
        assert receive(server, len(start)) == start
