"""A drill meets the hard moment of its event, shows its doubts, and ends under any event loop."""

import asyncio
import socket
import threading
from contextlib import closing, suppress
from time import monotonic
from types import SimpleNamespace

import psycopg
import pytest
import redis
import trio

from cutheal import Inconclusive, NotRecovered, Unsupported
from cutheal.harness.cluster.drills.staging.system_events import MISSED_REPLICA
from cutheal.harness.cluster.drills.staging.system_target import OCCASIONAL_TRAFFIC
from cutheal.harness.cluster.drills.verdict.doubts import RESULT_TURNED_EMPTY
from cutheal.harness.cluster.drills.verdict.evidence import IN_MID_WRITE
from cutheal.harness.cluster.systems.client_traffic import ClientTraffic
from cutheal.harness.cluster.systems.own_connections import OwnConnections
from cutheal.harness.machine.waits.waiting import pause
from cutheal.harness.network.forwarding.client_records import ForwardedConnection
from cutheal.outcomes.verdicts import Case
from cutheal.systems import Postgres, Redis
from tests.observations import take_problems
from tests.systems.contract import require
from tests.systems.usual_clients import careful_redis

pytestmark = pytest.mark.takes_long

DRILLS_PACKAGE = "cutheal.harness.cluster.drills"
INSERT = "INSERT INTO visits VALUES (1)"


@pytest.fixture(scope="module")
def cluster(cluster_factory_module):
    cluster = cluster_factory_module(program=Redis())
    cluster.primary_delay_real_s = 0.3
    return cluster


@pytest.fixture(scope="module")
def postgres(cluster_factory_module):
    cluster = cluster_factory_module(program=Postgres())
    cluster.primary_delay_real_s = 0.3
    cluster.leader().api.query("CREATE TABLE visits (n int)")
    return cluster


@pytest.fixture
def client(cluster):
    with redis.from_url(cluster.primary_url, **careful_redis()) as client:
        yield client


@pytest.mark.slow
def test_work_before_the_write_is_not_taken_for_a_held_write(postgres):
    def sign_up():
        pause(0.8)  # a password hash
        with psycopg.connect(postgres.primary_url, connect_timeout=2, tcp_user_timeout=1000) as connection:
            connection.execute(INSERT)

    with pytest.raises(NotRecovered, match=IN_MID_WRITE):
        postgres.drill("silence", sign_up, within_real_s=4)


def test_a_transaction_that_gets_replies_up_to_its_write_counts_as_held(cluster, client):
    assert cluster.drill("silence", lambda: client.pipeline().incr("visits").execute()).warnings == ()


@pytest.mark.slow
def test_the_address_waits_for_a_caller_that_backs_off_in_a_switchover(postgres):
    connections = []

    def visit():
        try:
            if not connections or connections[-1].closed:
                connections.append(psycopg.connect(postgres.primary_url, autocommit=True))
            connections[-1].execute(INSERT)
        except psycopg.OperationalError:
            pause(5)  # the application's own backoff
            raise

    with pytest.raises(NotRecovered, match="ReadOnly"):
        postgres.drill("switchover", visit, within_real_s=1)
    connections[-1].close()


def test_a_client_that_never_meets_the_replica_is_a_gap_after_a_second_try(cluster, client, monkeypatch):
    monkeypatch.setattr(f"{DRILLS_PACKAGE}.staging.hard_moments.REPLICA_WITHIN_REAL_S", 0.5)
    primary, earlier = cluster.parts.deployment.primaries[""], len(cluster.faults)

    def switchovers():
        return [fault for fault in cluster.faults[earlier:] if fault.description.startswith("switchover")]

    def visit():
        is_moving = any(primary.target in fault.facts.nodes for fault in switchovers()[-1:])
        return not is_moving and client.incr("visits")

    (warning,) = cluster.drill("switchover", visit).warnings
    assert MISSED_REPLICA in warning
    assert (take_problems(cluster), len(switchovers())) == ([Case.MISSED_ROUND], 2)


@pytest.mark.slow
def test_an_operation_that_breaks_when_the_old_leader_returns_has_not_recovered(postgres):
    hosts = ",".join(node.host for node in sorted(postgres.nodes, key=lambda node: not node.api.is_primary()))

    def visit():
        with psycopg.connect(postgres.primary_url, host=hosts) as connection:
            connection.execute(INSERT)

    with pytest.raises(NotRecovered, match="ReadOnly"):
        postgres.drill("kill", visit, within_real_s=2)


def test_successes_without_a_server_are_a_gap_and_do_not_shorten_the_outage(cluster, client):
    def visit():
        with suppress(redis.RedisError):
            client.incr("visits")

    result = cluster.drill("outage", visit, for_s=3)
    assert take_problems(cluster) == [Case.UNCHECKED_DATA]
    assert result.system_downtime_real_s >= 3


@pytest.mark.slow
@pytest.mark.parametrize("event", ["switchover", "silence"])
def test_an_idle_connection_to_the_old_leader_is_only_a_fact(cluster, client, event, monkeypatch):
    monkeypatch.setattr(f"{DRILLS_PACKAGE}.staging.system_target.STALE_REAL_S", 0.1)
    old = cluster.leader()
    with socket.create_connection(cluster.primary_address):
        (warning,) = cluster.drill(event, lambda: client.incr("visits")).warnings
    assert f"1 connection to {old.name}" in warning


def test_the_connection_with_which_done_reads_a_replica_gets_no_warning(cluster, client):
    with redis.from_url(cluster.primary_url) as reader:
        result = cluster.drill(
            "switchover", lambda n: client.rpush("orders", n), done=lambda: reader.lrange("orders", 0, -1)
        )
    assert result.warnings == ()


def test_a_subscriber_that_has_died_shows_in_its_thread_and_in_the_result(cluster, client, monkeypatch):
    monkeypatch.setattr(threading, "excepthook", lambda _death: None)
    with client.pubsub() as subscriber:
        subscriber.subscribe(news=lambda _message: None)
        subscriber.run_in_thread(0.05, daemon=True)
        cluster.wait_until(lambda: client.publish("news", "x"), 1, within_s=60)
        thread, result = cluster.drill("kill", lambda: client.publish("news", "x")).warnings
    assert ("ConnectionError" in thread, result) == (True, RESULT_TURNED_EMPTY)
    assert take_problems(cluster) == [Case.DEAD_THREAD, Case.UNCHECKED_DATA]


def test_a_thread_that_starts_after_the_event_may_die(cluster, client, monkeypatch):
    monkeypatch.setattr(threading, "excepthook", lambda _death: None)
    old = cluster.leader()

    def visit():
        if not old.is_running:
            threading.Thread(target=lambda: 1 / 0).start()
        client.incr("visits")

    (warning,) = cluster.drill("kill", visit).warnings
    assert "ZeroDivisionError" in warning
    assert take_problems(cluster) == []


@pytest.mark.slow
@pytest.mark.parametrize("is_awaited", [False, True])
def test_a_task_that_dies_is_a_violation_unless_its_error_is_handled(cluster, client, is_awaited):
    async def consume():
        reader, writer = await asyncio.open_connection(*cluster.primary_address)
        with closing(writer):
            await reader.readexactly(1)

    async def visit():
        client.incr("visits")

    async def test():
        consumer = asyncio.create_task(consume())
        if is_awaited:
            asyncio.gather(consumer, return_exceptions=True)
        await cluster.drill("kill", visit)
        assert consumer.exception()

    asyncio.run(test())
    assert take_problems(cluster) == ([] if is_awaited else [Case.DEAD_THREAD])


@pytest.mark.slow
@pytest.mark.parametrize("timeout_s", [None, 8])
def test_a_consumer_may_wait_for_a_silent_server_only_until_the_limit(cluster, client, timeout_s):
    def consume():
        with (
            redis.from_url(cluster.primary_url, socket_timeout=timeout_s, retry=None) as consumer,
            suppress(redis.RedisError),
        ):
            consumer.blpop("nothing")

    def blocked_clients():
        return cluster.leader().api.info("clients")["blocked_clients"]

    threading.Thread(target=consume, daemon=True).start()
    cluster.wait_until(blocked_clients, "1", within_s=60)
    cluster.drill("silence", lambda: client.incr("visits"), within_real_s=8)
    assert take_problems(cluster) == ([] if timeout_s else [Case.DEAD_THREAD])


def test_a_client_that_writes_in_batches_needs_done(cluster, client):
    batch = client.pipeline()

    def record():
        if len(batch.incr("visits")) >= 40:
            batch.execute()

    assert OCCASIONAL_TRAFFIC in cluster.drill("kill", record).warnings
    assert set(take_problems(cluster)) == {Case.UNCHECKED_DATA}


def test_a_port_that_cutheal_has_just_used_can_be_that_of_a_client(cluster):
    leader, deployment = cluster.leader(), cluster.parts.deployment
    own_ports = deployment.own_connections[leader.name].connected_at.copy()
    port = max(own_ports, key=own_ports.get)
    with socket.create_connection(
        (leader.host, leader.port), source_address=("127.0.0.9", port)
    ) as connection:
        connection.sendall(b"PING\r\n")
        assert connection.recv(100) == b"+PONG\r\n"
        clients = ClientTraffic(deployment, deployment.systems[""]).connections()
    assert port in [seen.client_port for seen in clients if seen.is_open]


def test_a_client_that_connects_while_a_tool_of_cutheal_starts_is_still_a_client():
    own = OwnConnections("127.0.0.9")
    own.tool_runs.append(SimpleNamespace(since=1, until=6))
    client = ForwardedConnection("redis1", accepted=2, port=6379, client_port=1, is_open=True, last_sent=4)
    tool = client._replace(accepted=3, client_port=2, is_open=False)
    assert own.others([client, tool]) == [client]


def test_the_leader_of_redis_is_found_without_a_tool_that_could_be_taken_for_a_client(cluster):
    own = cluster.parts.deployment.own_connections
    since = monotonic()
    assert cluster.leader().api.info("replication")["role"] == "master"
    assert [run for node in cluster.nodes for run in own[node.name].tool_runs if run.since > since] == []


@pytest.mark.parametrize("is_coroutine", [False, True])
def test_a_first_call_that_blocks_the_event_loop_is_inconclusive(cluster, monkeypatch, is_coroutine):
    for module in ("verdict.obstacles", "calling.event_loops"):
        monkeypatch.setattr(f"{DRILLS_PACKAGE}.{module}.FIRST_CALLS_WITHIN_REAL_S", 1)

    def block():
        client.blpop("nothing")

    async def block_in_coroutine():
        block()

    async def test():
        await cluster.drill("kill", block_in_coroutine if is_coroutine else block, within_real_s=1)

    with (
        redis.from_url(cluster.primary_url, socket_timeout=None) as client,
        pytest.raises(Inconclusive, match="blocked"),
    ):
        asyncio.run(test())


def test_a_coroutine_is_refused_under_trio(cluster):
    async def test():
        await cluster.drill("kill", trio.lowlevel.checkpoint)

    with pytest.raises(Unsupported, match="Trio"):
        trio.run(test)


UNDER_GEVENT = """
import contextlib, gevent, psycopg2, pytest
from cutheal import Inconclusive, Unsupported
from cutheal.harness.cluster.drills.verdict import obstacles
from cutheal.systems import Postgres

@pytest.mark.cluster(program=Postgres())
def test_it(cluster):
    def write():
        with contextlib.closing(psycopg2.connect(cluster.primary_url)) as connection, connection:
            connection.cursor().execute("INSERT INTO visits VALUES (1)")

    cluster.leader().api.query("CREATE TABLE visits (n int)")
    with pytest.raises(Unsupported, match="gevent"):
        cluster.drill("silence", write)
    write()
    obstacles.FIRST_CALLS_WITHIN_REAL_S = 1
    with pytest.raises(Inconclusive, match="blocked"):
        cluster.drill("kill", gevent.event.Event().wait, within_real_s=1)
"""


@pytest.mark.slow
def test_a_call_that_hangs_under_gevent_ends_the_drill_with_the_reason(pytester):
    require(Postgres())
    pytester.makeconftest("from gevent import monkey; monkey.patch_all()")
    pytester.makepyfile(UNDER_GEVENT)
    pytester.runpytest_subprocess(timeout=180).assert_outcomes(passed=1)
