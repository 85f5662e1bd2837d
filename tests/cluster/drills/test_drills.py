"""What a drill decides and shows, and how the primary address behaves."""

import asyncio
import itertools
import os
import re
import select
import socket
import sqlite3
import subprocess
import sys
import threading
from contextlib import closing, suppress
from time import monotonic
from types import SimpleNamespace

import psycopg2
import pytest
import redis
import redis.asyncio

from cutheal import (
    Command,
    ExternalProgram,
    Inconclusive,
    NotRecovered,
    ProgramError,
    Unsupported,
    Wsgi,
)
from cutheal.harness.cluster.drills.drill_log import Drills
from cutheal.harness.cluster.drills.staging.system_events import Stage
from cutheal.harness.cluster.drills.verdict.doubts import NO_WRITE_HELD
from cutheal.harness.cluster.systems.client_traffic import ClientTraffic
from cutheal.outcomes.verdicts import Case
from cutheal.systems import Postgres, Redis
from tests.observations import take_problems
from tests.systems.contract import require, wait_for_writes
from tests.systems.test_in_a_cluster import Files

pytestmark = pytest.mark.takes_long

CAREFUL = {"socket_timeout": 2, "retry_on_error": [redis.ReadOnlyError]}


@pytest.fixture(scope="module")
def cluster(cluster_factory_module):
    cluster = cluster_factory_module(program=Redis())
    cluster.primary_delay_real_s = 0.3
    return cluster


@pytest.fixture
def careless(cluster):
    with redis.from_url(cluster.primary_url, socket_timeout=None) as client:
        yield client


@pytest.fixture
def careful(cluster):
    with redis.from_url(cluster.primary_url, **CAREFUL) as client:
        yield client


def test_a_client_that_stays_on_the_replica_is_shown_with_its_error_and_its_connection(cluster, careless):
    old = cluster.leader()
    pid = old.pid
    with pytest.raises(NotRecovered, match=rf"(?s)ReadOnlyError.* 1 connection to {old.name}"):
        cluster.drill("switchover", lambda: careless.incr("visits"), within_real_s=1)
    assert (old.pid, old.api.info("replication")["role"]) == (pid, "slave")


def test_one_broken_connection_of_a_pool_is_no_recovery(cluster, careless, careful):
    pool = itertools.cycle([careless, *[careful] * 5])
    with pytest.raises(NotRecovered, match="ReadOnlyError"):
        cluster.drill("switchover", lambda: next(pool).incr("visits"), within_real_s=1)


@pytest.mark.slow
def test_one_caller_that_hangs_is_no_recovery(cluster, careless, careful):
    own = threading.current_thread()

    def visit():
        return (careful if threading.current_thread() is own else careless).incr("visits")

    with pytest.raises(NotRecovered, match="in visit:"):
        cluster.drill("silence", visit, within_real_s=5, callers=2)
    assert all(node.is_running for node in cluster.nodes)


@pytest.mark.slow
def test_a_result_has_the_errors_and_both_downtimes(cluster, careful):
    with cluster.check("set") as clients:
        wait_for_writes(cluster, clients)
        result = cluster.drill("outage", lambda: careful.incr("visits"), callers=3)
    assert "ConnectionError" in result.errors
    assert min(result.downtime_real_s, result.system_downtime_real_s) >= 2


@pytest.mark.slow
def test_an_asynchronous_test_awaits_a_drill_in_its_own_loop(cluster):
    async def test():
        async with redis.asyncio.from_url(cluster.primary_url, socket_timeout=None) as client:
            await client.ping()
            await cluster.drill("kill", lambda: client.incr("visits"), callers=2)
            with pytest.raises(NotRecovered, match="hangs"):
                await cluster.drill("silence", lambda: client.incr("visits"), within_real_s=1)
            cluster.drill("kill", asyncio.get_running_loop().create_future).close()
            assert "await" in cluster.parts.faults.take_untested()[0]

    asyncio.run(test())


@pytest.mark.slow
@pytest.mark.parametrize("misses", [1, 2])
def test_a_silence_is_staged_again_if_the_server_releases_the_write_just_before_it(
    cluster, monkeypatch, misses
):
    injector_type, replies, silenced = type(cluster.leader().injector), [], []
    silence, lose_replies = injector_type.silence, ClientTraffic.lose_replies

    def lose_replies_unless_it_misses(traffic, node):
        if len(silenced) >= misses:
            lose_replies(traffic, node)

    def release_and_silence(injector):
        silenced.append(next(node for node in cluster.nodes if node.injector is injector))
        if len(silenced) <= misses:
            before = len(replies)
            silenced[-1].api.call("CLIENT", "UNPAUSE")
            cluster.wait_until(lambda: len(replies) > before + 1, True, within_s=600)
        silence(injector)

    monkeypatch.setattr(injector_type, "silence", release_and_silence)
    monkeypatch.setattr(ClientTraffic, "lose_replies", lose_replies_unless_it_misses)
    with redis.from_url(cluster.primary_url, socket_timeout=6) as client:
        cluster.drill("silence", lambda: replies.append(client.incr("visits")), within_real_s=60)
    assert (len(silenced), take_problems(cluster)) == (2, [Case.MISSED_ROUND] if misses == 2 else [])


GATED_SERVER = """#!/bin/sh
case "$*" in *--replicaof*) [ ! -e gate ] || read -r _ <gate ;; esac
exec SERVER "$@"
"""
"""A replica that finds a named pipe in its directory starts only when a line arrives there."""

REPLICA_DELAY_REAL_S = 8


@pytest.fixture
def drill_with_a_slow_replica(cluster_factory, tmp_path):
    """Once the primary is back, `succeeds` decides each call from whether the replica is still delayed."""
    server = require(Redis()).installation().server
    (tmp_path / "redis-server").write_text(GATED_SERVER.replace("SERVER", str(server)))
    (tmp_path / "redis-server").chmod(0o755)
    (tmp_path / "redis-cli").symlink_to(server.with_name("redis-cli"))
    cluster = cluster_factory(program=Redis(bin_dir=tmp_path))
    stalled_s_since = cluster.parts.deployment.timeouts.stalled_s_since

    def drill(event, succeeds):
        replica = cluster["redis2" if event == "outage" else "redis1"]
        first_process, back_at = replica.process, None

        def visit():
            nonlocal back_at
            client.incr("visits")
            if replica.process is first_process:
                return True
            back_at = back_at or monotonic()
            is_delayed = monotonic() < back_at + REPLICA_DELAY_REAL_S + stalled_s_since(back_at)
            if not is_delayed:
                gate.write(b"\n")
            return succeeds(is_delayed)

        os.mkfifo(replica.data_dir / "gate")
        with (
            (replica.data_dir / "gate").open("r+b", buffering=0) as gate,
            redis.from_url(cluster.primary_url, **CAREFUL) as client,
        ):
            return cluster.drill(event, visit, within_real_s=2)

    return drill


@pytest.mark.slow
@pytest.mark.parametrize("event", ["outage", "rolling_restart"])
def test_a_slow_replica_does_not_extend_the_limit(drill_with_a_slow_replica, event):
    with pytest.raises(NotRecovered, match="False"):
        drill_with_a_slow_replica(event, lambda is_delayed: not is_delayed)


@pytest.mark.slow
def test_one_error_as_a_slow_replica_returns_does_not_undo_a_recovery(drill_with_a_slow_replica):
    results = iter([False])
    result = drill_with_a_slow_replica("outage", lambda is_delayed: is_delayed or next(results, True))
    assert result.errors["False"] == 1


@pytest.mark.slow
def test_an_operation_that_breaks_as_a_slow_replica_returns_has_not_recovered(drill_with_a_slow_replica):
    with pytest.raises(NotRecovered, match="False"):
        drill_with_a_slow_replica("outage", lambda is_delayed: is_delayed)


@pytest.mark.slow
def test_a_client_that_follows_a_further_change_of_leader_has_recovered(cluster, careful, monkeypatch):
    old, run = cluster.leader(), Stage.run

    def switch_over_and_back(stage, event, target, _for_s):
        staged = run(stage, event, target)
        run(stage, event, cluster[staged.new])
        return staged

    monkeypatch.setattr(Stage, "run", switch_over_and_back)
    assert not cluster.drill("switchover", lambda: careful.incr("visits"), within_real_s=120).warnings
    assert (cluster.leader(), cluster.parts.features[Drills].records[-1].verdict) == (old, "recovered")


@pytest.fixture(scope="module")
def postgres(cluster_factory_module):
    return cluster_factory_module(program=Postgres())


def test_a_call_that_hangs_in_c_fails_the_drill_also_through_the_list_of_servers(postgres):
    with closing(psycopg2.connect(postgres.url)) as connection, pytest.raises(NotRecovered, match="hangs"):
        postgres.drill("silence", lambda: connection.cursor().execute("SELECT 1"), within_real_s=1)


@pytest.mark.slow
def test_a_client_with_a_connection_for_each_call_is_caught_in_the_middle_of_its_write(postgres):
    """Between two calls, its timeouts would save it."""
    postgres.leader().api.query("CREATE TABLE visits (n int)")

    def visit():
        timeouts = {"connect_timeout": 2, "tcp_user_timeout": 1000}
        with closing(psycopg2.connect(postgres.primary_url, **timeouts)) as connection, connection:
            connection.cursor().execute("INSERT INTO visits VALUES (1)")

    with pytest.raises(NotRecovered, match="hangs"):
        postgres.drill("silence", visit, within_real_s=3)


@pytest.mark.parametrize(
    ("operation", "named"),
    [
        (lambda: 1 / 0, "ZeroDivisionError"),
        (lambda: False, "False"),
        (lambda: SimpleNamespace(status_code=500), "500"),
        (lambda: subprocess.run(["false"], check=False), "status 1"),
        (lambda: (yield), "yields"),
    ],
)
def test_an_operation_that_fails_before_the_event_gets_one_line(cluster, operation, named):
    pids = [node.pid for node in cluster.nodes]
    with pytest.raises(Inconclusive, match=f"^inconclusive: .*{named}.*$"):
        cluster.drill("kill", operation)
    assert [node.pid for node in cluster.nodes] == pids


def test_an_application_on_sqlite_is_inconclusive_whatever_other_clients_do(cluster, careful):
    careful.ping()
    with closing(sqlite3.connect(":memory:")) as database, cluster.check("set") as clients:
        wait_for_writes(cluster, clients)
        with pytest.raises(Inconclusive, match="primary_url"):
            cluster.drill("kill", lambda: database.execute("SELECT 1"))


@pytest.mark.slow
def test_an_operation_that_never_reaches_the_successor_is_inconclusive(cluster, careless):
    def swallow_errors():
        with suppress(redis.RedisError):
            careless.incr("visits")

    with pytest.raises(Inconclusive, match="without reaching"):
        cluster.drill("switchover", swallow_errors)


@pytest.mark.parametrize(
    "wrong", [{"event": "reboot"}, {"operation": 3}, {"within_real_s": 0}, {"callers": 0}]
)
def test_a_wrong_argument_is_quoted(cluster, wrong):
    with pytest.raises((ValueError, TypeError), match=f"got {next(iter(wrong.values()))!r}$"):
        cluster.drill(**{"event": "kill", "operation": print} | wrong)


def test_a_system_with_one_server_or_without_a_primary_address_says_so(cluster_factory):
    with pytest.raises(Unsupported, match="nodes="):
        cluster_factory(program=Redis(1)).drill("kill", print)
    with pytest.raises(Unsupported, match=r"cluster\.url"):
        cluster_factory(program=Files()).primary_url  # noqa: B018 - the property raises


@pytest.mark.slow
@pytest.mark.cutheal_accept("idle-fault", reason="its one attempt to connect never arrives")
def test_an_attempt_to_connect_stays_with_the_silent_server_until_it_is_restored(cluster, careful):
    cluster.primary_delay_real_s = 3600
    new = cluster.fail_over(by="silence")
    with pytest.raises(Unsupported, match="restore"):
        cluster.drill("kill", print)
    with socket.socket() as early:
        early.setblocking(False)
        early.connect_ex(cluster.primary_address)
        cluster.primary_delay_real_s = 0.3
        cluster.wait_until(lambda: careful.set("color", "red"), True, within_s=60)
        assert new.api.call("GET", "color") == "red"
        assert select.select([], [early], [], 2.5)[1] == []  # The kernel sends the SYN again meanwhile.
        cluster.restore()
        assert select.select([], [early], [], 120)[1] == [early]


def test_the_address_follows_the_switchovers_of_a_nemesis_also_for_a_client_host(cluster, careful):
    old, host = cluster.leader(), cluster.host("client")
    with cluster.nemesis(faults=["switchover"], for_s=1, dwell_s=1) as nemesis:
        pass
    assert [fault.kind for fault in nemesis.schedule.faults] == ["switchover"]
    assert cluster.nemesis.done().faults[-1].kind == "switchover"
    assert cluster.leader() is not old
    argv = ["redis-cli", "-u", cluster.primary_url, "SET", "color", "blue"]
    cluster.wait_until(lambda: host.run(argv).stdout, "OK\n", within_s=60)
    with host.enter(), cluster.isolate(host, "refuse"), pytest.raises(redis.ConnectionError):
        careful.ping()


def make_counter(node):
    address = node.primary_addresses["db"]
    hosts = {"/by-name": address.host, "/resolved-once": socket.gethostbyname(address.host)}
    clients = {path: redis.Redis(host, address.port, retry=None) for path, host in hosts.items()}

    def count(environ, start_response):
        visits = clients[environ["PATH_INFO"]].incr("visits")
        start_response("200 OK", [])
        return [b"%d" % visits]

    return count


@pytest.mark.slow
def test_a_node_that_resolves_the_name_only_once_does_not_recover(cluster_factory):
    migrate = [
        "redis-cli",
        "-h",
        "{primary_address[db].host}",
        "-p",
        "{primary_address[db].port}",
        "INCR",
        "schema",
    ]
    app = ExternalProgram(Wsgi(make_counter, netns=True), before=migrate, boot_real_s=60)
    cluster = cluster_factory(nodes={"db": Redis(), "app": app, "twin": app})
    cluster["twin"].restart()
    assert cluster.leader().api.call("GET", "schema") == "1"
    with pytest.raises(NotRecovered, match="500"):
        cluster.drill("kill", lambda: cluster["app"].api.post("/resolved-once"), within_real_s=1)
    cluster.drill("kill", lambda: cluster["app"].api.post("/by-name"))


def test_the_proxy_does_not_hold_back_the_connections_of_a_command_before_a_start(cluster_factory):
    """Each connection of an unknown process waits for 2 s, so no number of attempts would help."""
    write = "timeout 1.9 redis-cli -u {primary_url[db]} SET schema 1"
    server = Command([sys.executable, "-m", "http.server", "{port}"])
    app = ExternalProgram(server, before=["sh", "-c", " || ".join([write] * 5)], boot_real_s=60)
    cluster = cluster_factory(nodes={"db": Redis(), "app": app})
    assert cluster.leader().api.call("GET", "schema") == "1"


def test_a_command_that_fails_before_a_start_is_shown_with_its_output(cluster_factory):
    server = Command([sys.executable, "-m", "http.server", "{port}"], env={"REASON": "no table for {name}"})
    with pytest.raises(ProgramError, match="no table for s1"):
        cluster_factory(
            program=ExternalProgram(server, before=["sh", "-c", "echo $REASON; seq 99; exit 3"]), nodes=1
        )


TWO_DRILLS = """
import pytest, redis
from cutheal.systems import Redis

@pytest.mark.cluster(program=Redis())
@pytest.mark.parametrize(("event", "limit_s"), [("kill", 60), ("switchover", 1)])
def test_it(cluster, event, limit_s):
    client = redis.from_url(cluster.primary_url)
    cluster.drill(event, lambda: client.incr("visits"), within_real_s=limit_s)
"""


@pytest.mark.slow
def test_a_run_ends_with_one_table_under_xdist_and_in_the_job_summary(inner, monkeypatch, tmp_path):
    require(Redis())
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(tmp_path / "summary"))
    result = inner("-n2", "--cutheal-bundles=kept", test=TWO_DRILLS)
    result.assert_outcomes(passed=1, failed=1)
    for text in (result.stdout.str(), (tmp_path / "summary").read_text().replace("|", " ")):
        rows = re.findall(r"  (\w+) +((?:not )?recovered) +(?:over )?[\d.]+ s", text)
        assert rows == [("kill", "recovered"), ("switchover", "not recovered")]
    (report,) = inner.pytester.path.glob("kept/*/report.html")
    assert re.search(r"<title>.*down for over [\d.]+ s", report.read_text())


A_FACT_AND_A_GAP = """
import contextlib, redis
from cutheal.systems import Redis

@pytest.mark.cluster(program=Redis())
def test_it(cluster):
    def hide_errors():
        with contextlib.suppress(redis.RedisError):
            client.incr("visits")

    with redis.from_url(cluster.primary_url, socket_timeout=2) as client:
        cluster.drill("silence", lambda: client.get("visits"), within_real_s=60)
        cluster.drill("outage", hide_errors, within_real_s=60)
"""


def test_a_gap_fails_the_test_and_is_in_the_table_but_a_fact_is_not(inner, monkeypatch, tmp_path):
    require(Redis())
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(tmp_path / "summary"))
    result = inner(test=A_FACT_AND_A_GAP)
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["inconclusive: outage*"])
    for text in (result.stdout.str(), (tmp_path / "summary").read_text()):
        assert re.findall(r"recovered(?:, with \S+)?", text) == [
            "recovered",
            "recovered, with unchecked-data",
        ]
        assert NO_WRITE_HELD not in text


def make_login_wall(_node):
    def app(environ, start_response):
        is_write = environ["REQUEST_METHOD"] == "POST"
        start_response("302 Found" if is_write else "200 OK", [("Location", "/login")])
        return []

    return app


def test_a_call_that_is_redirected_to_a_login_page_has_failed(cluster_factory):
    cluster = cluster_factory(nodes={"db": Redis(), "app": ExternalProgram(Wsgi(make_login_wall))})

    def order():
        cluster["app"].api.post("/orders")

    with pytest.raises(Inconclusive, match="/login"):
        cluster.drill("switchover", order, within_real_s=1)
