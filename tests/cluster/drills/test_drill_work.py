"""Drills with `done=` and `node=`: work that is lost or repeated fails them, and careful work passes."""

import asyncio
import re
import sqlite3
import sys
from contextlib import closing
from functools import partial

import psycopg
import pytest
import redis
import redis.asyncio
from redis.backoff import ConstantBackoff
from redis.retry import Retry

from cutheal import Command, ExternalProgram, Inconclusive, LogLine, NodeDied, NotRecovered, Wsgi
from cutheal.harness.checkers import check_set
from cutheal.harness.checkers.history.reader import read_history
from cutheal.harness.cluster.drills.calling.numbers import new_number
from cutheal.harness.cluster.drills.drill_log import Drills
from cutheal.harness.cluster.drills.staging.node_target import NO_WORK_IN_PROGRESS
from cutheal.harness.cluster.drills.verdict.evidence import SEE_QUEUES
from cutheal.harness.machine.waits.waiting import pause
from cutheal.outcomes.verdicts import Case
from cutheal.systems import Postgres, Redis
from tests.observations import take_problems
from tests.systems.contract import require
from tests.systems.usual_clients import LIBPQ, careful_redis

pytestmark = pytest.mark.takes_long

CARELESS = """
import redis, sys, threading
client = redis.from_url(sys.argv[1], socket_timeout=5)
print("ready", flush=True)
while True:
    if job := client.blpop("jobs", 1):
        threading.Event().wait(float(sys.argv[2]))  # the job's own work
        client.rpush("done", job[1])
"""

CAREFUL = """
import redis, sys, threading
client = redis.from_url(sys.argv[1], socket_timeout=5)
print("ready", flush=True)
while True:
    if client.lindex("taken", 0) or client.blmove("jobs", "taken", 1):
        threading.Event().wait(float(sys.argv[2]))  # the job's own work
        client.lmove("taken", "done")
"""


def worker(source, job_s=0.2, **options):
    command = Command([sys.executable, "-c", source, "{primary_url[db]}", str(job_s)])
    return ExternalProgram(command, ready=LogLine("ready"), boot_real_s=60, **options)


def drill_jobs(cluster, event, **options):
    with redis.from_url(cluster.primary_url, **careful_redis()) as client:
        done = partial(client.lrange, "done", 0, -1)
        return cluster.drill(event, partial(client.rpush, "jobs"), **{"done": done} | options)


def last_counts(cluster):
    drill = cluster.parts.features[Drills].records[-1]
    return drill.verdict, drill.lost, drill.duplicated


@pytest.fixture(scope="module")
def cluster(cluster_factory_module):
    return cluster_factory_module(nodes={"db": Redis(), "worker": worker(CAREFUL, restart="on-failure")})


@pytest.fixture
def client(cluster):
    with redis.from_url(cluster.primary_url, **careful_redis()) as client:
        yield client


@pytest.mark.slow
@pytest.mark.parametrize(("event", "node"), [("kill", None), ("kill", "worker"), ("switchover", None)])
def test_a_careful_worker_passes_with_a_warning_only_for_its_own_exits(cluster, event, node):
    """It exits on any error of Redis. Neither the drill's kill nor the exits in earlier drills count."""
    before = int(cluster.leader().api.call("LLEN", "done"))
    result = drill_jobs(cluster, event, node=node)
    assert (result.lost, result.duplicated, len(result.warnings)) == (0, 0, 0 if node else 1)
    assert all(re.match(r"worker .*redis\.exceptions\.\w+Error", warning) for warning in result.warnings)
    done = int(cluster.leader().api.call("LLEN", "done")) - before
    assert result.accepted <= done <= result.accepted + sum(result.errors.values())


def test_a_careless_worker_loses_the_job_in_progress(cluster_factory):
    cluster = cluster_factory(nodes={"db": Redis(), "worker": worker(CARELESS)})
    with pytest.raises(NotRecovered):
        drill_jobs(cluster, "kill", node="worker", within_real_s=3, allow="duplicate")
    assert last_counts(cluster) == ("work not done", 1, 0)
    (finding,) = check_set(read_history(cluster.histories[-1]).operations).findings
    assert (finding.kind, finding.count) == ("lost", 1)


@pytest.mark.slow
def test_a_deployment_counts_an_allowed_loss_and_does_not_flood_the_worker(cluster_factory):
    cluster = cluster_factory(nodes={"db": Redis(), "worker": worker(CARELESS)})
    result = drill_jobs(cluster, "rolling_restart", node=cluster["worker"], within_real_s=3, allow=["lost"])
    assert result.lost == 1
    assert result.accepted < 50


def test_a_kill_that_cannot_hit_a_job_says_so(cluster_factory, monkeypatch):
    monkeypatch.setattr("cutheal.harness.cluster.drills.calling.ledger.JOB_MIN_REAL_S", 60)  # for any machine
    monkeypatch.setattr("cutheal.harness.cluster.drills.application.JOB_MIN_REAL_S", 60)
    cluster = cluster_factory(nodes={"db": Redis(), "worker": worker(CAREFUL, job_s=0)})
    assert drill_jobs(cluster, "kill", node="worker").warnings == (NO_WORK_IN_PROGRESS,)


def test_an_exit_without_a_supervisor_is_a_row_and_leaves_the_system_whole(cluster_factory):
    cluster = cluster_factory(nodes={"db": Redis(), "worker": worker(CAREFUL)})
    with pytest.raises(NodeDied, match="restart="):
        drill_jobs(cluster, "kill")
    assert last_counts(cluster) == ("node exited", None, None)
    assert cluster.leader().api.info("replication")["connected_slaves"] == "1"


STRAGGLER = """
import redis, sys, threading, traceback
client = redis.from_url(sys.argv[1])
print("ready", flush=True)
while True:
    try:
        client.lmove("jobs", "done")
    except redis.ReadOnlyError:
        traceback.print_exc()
    threading.Event().wait(0.05)  # the worker's own polling
"""


@pytest.mark.slow
def test_a_worker_that_stays_on_the_replica_is_named_with_its_error(cluster_factory):
    cluster = cluster_factory(nodes={"db": Redis(), "straggler": worker(STRAGGLER)})
    with pytest.raises(
        NotRecovered, match=r"straggler.* db-redis1(.|\n)*straggler.*ReadOnlyError.*\n.*workers\.md"
    ):
        drill_jobs(cluster, "switchover", within_real_s=2, allow="lost")


@pytest.mark.parametrize("has_done", [False, True])
def test_an_operation_that_does_not_need_the_node_is_inconclusive(cluster, has_done):
    numbers = []
    with pytest.raises(Inconclusive, match="worker"):
        cluster.drill(
            "kill", lambda n=0: numbers.append(n), done=numbers.copy if has_done else None, node="worker"
        )


@pytest.mark.slow
@pytest.mark.parametrize("is_twin", [False, True])
def test_a_node_whose_absence_does_not_show_is_a_gap_unless_a_twin_could_take_over(cluster_factory, is_twin):
    other = worker(CAREFUL, job_s=0.2 if is_twin else 0.3)
    cluster = cluster_factory(nodes={"db": Redis(), "worker": worker(CAREFUL), "other": other})
    with redis.from_url(cluster.primary_url) as client:
        cluster.drill("kill", lambda: client.rpush("jobs", 1), node="worker")
    assert take_problems(cluster) == ([] if is_twin else [Case.IDLE_FAULT])


def make_retrying_shop(node):
    client = redis.from_url(node.primary_urls["db"], socket_timeout=5, retry=Retry(ConstantBackoff(0.2), 500))

    def order(environ, start_response):
        client.rpush("orders", environ["PATH_INFO"][1:])
        start_response("200 OK", [])
        return [b""]

    return order


@pytest.mark.slow
@pytest.mark.parametrize("netns", [False, True])
def test_a_node_that_repeats_a_write_after_a_closed_connection_stores_it_twice(cluster_factory, netns):
    shop = ExternalProgram(Wsgi(make_retrying_shop, netns=netns), boot_real_s=60)
    cluster = cluster_factory(nodes={"db": Redis(), "shop": shop})
    with redis.from_url(cluster.primary_url) as client, pytest.raises(NotRecovered):
        cluster.drill(
            "kill", lambda n: cluster["shop"].api.post(f"/{n}"), done=lambda: client.lrange("orders", 0, -1)
        )
    assert last_counts(cluster) == ("work done twice", 0, 1)


@pytest.mark.slow
def test_retry_on_error_repeats_a_write_after_a_timeout(cluster):
    options = {"socket_timeout": 4, "retry_on_error": [redis.ReadOnlyError]}
    with redis.from_url(cluster.primary_url, **options) as client, pytest.raises(NotRecovered):
        cluster.drill("silence", partial(client.rpush, "orders"), done=lambda: client.lrange("orders", 0, -1))
    assert last_counts(cluster) == ("work done twice", 0, 1)


@pytest.mark.slow
@pytest.mark.parametrize("standbys", ["", "*"], ids=["asynchronous", "synchronous"])
def test_a_repeated_commit_stores_its_row_twice(cluster_factory, standbys):
    system = Postgres(nodes=3 if standbys else 2, settings={"synchronous_standby_names": standbys})
    cluster = cluster_factory(program=system)
    assert [node.api.value("SHOW synchronous_standby_names") or "" for node in cluster.nodes] == [
        standbys
    ] * system.nodes
    cluster.leader().api.query("CREATE TABLE orders (n int)")

    def execute(statement, *values):
        with psycopg.connect(f"{cluster.primary_url}?{LIBPQ}") as connection:
            return connection.execute(statement, values).fetchall()

    def order(number):
        while True:
            try:
                return execute("INSERT INTO orders VALUES (%s) RETURNING n", number)
            except psycopg.OperationalError:
                pause(0.1)  # the application's own backoff

    result = cluster.drill("kill", order, done=partial(execute, "SELECT n FROM orders"), allow="duplicate")
    assert (result.errors, result.lost, result.duplicated, result.warnings) == ({}, 0, 1, ())


@pytest.mark.slow
def test_what_a_server_without_persistence_forgets_fails_with_its_setting_unless_allowed(cluster_factory):
    cluster = cluster_factory(program=Redis(settings={"save": ""}))
    with redis.from_url(cluster.primary_url) as client:
        options = {"done": lambda: client.lrange("jobs", 0, -1), "within_real_s": 3}
        with pytest.raises(NotRecovered, match='save ""') as caught:
            drill_jobs(cluster, "outage", **options)
        assert SEE_QUEUES not in str(caught.value)
        assert drill_jobs(cluster, "outage", allow="lost", **options).lost


def test_done_runs_in_the_thread_of_the_test_and_earlier_numbers_do_not_matter(cluster, client):
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE TABLE sent (n int)")
        next_number = new_number(())
        database.executemany("INSERT INTO sent VALUES (?)", [(next_number + n // 2,) for n in range(20)])

        def send(number):
            client.incr("visits")
            database.execute("INSERT INTO sent VALUES (?)", [number])

        result = cluster.drill("outage", send, done=lambda: database.execute("SELECT n FROM sent"), for_s=0.1)
        assert database.execute("SELECT count(*) FROM sent").fetchone() == (20 + result.accepted,)


@pytest.mark.slow
def test_a_done_that_hangs_on_the_silent_server_is_interrupted_and_not_blamed(cluster, client):
    with redis.from_url(cluster.primary_url, socket_timeout=None) as reader:
        read = partial(reader.lrange, "orders", 0, -1)
        result = cluster.drill("silence", partial(client.rpush, "orders"), done=read, within_real_s=9)
    assert "done()" in result.warnings[-1]


def test_both_functions_may_be_asynchronous_and_a_set_shows_no_duplicates(cluster):
    async def test():
        async with redis.asyncio.from_url(cluster.primary_url, **careful_redis(redis.asyncio)) as client:
            add, read = partial(client.sadd, "seen"), partial(client.smembers, "seen")
            return await cluster.drill("kill", add, done=read, callers=2)

    result = asyncio.run(test())
    assert (result.lost, result.duplicated) == (0, None)


@pytest.mark.parametrize(
    ("wrong", "error", "named"),
    [
        ({"operation": lambda: None}, TypeError, "number"),
        ({"done": [1]}, TypeError, r"\[1\]"),
        ({"done": lambda _number: []}, TypeError, "done"),
        ({"done": lambda: 17}, TypeError, "17"),
        ({"done": lambda: ["sent 1"]}, TypeError, "sent 1"),
        ({"done": list}, Inconclusive, "none"),
        ({"done": lambda: 1 / 0}, Inconclusive, "ZeroDivisionError"),
        ({"done": None, "allow": "lost"}, ValueError, "done="),
        ({"allow": "late"}, ValueError, "late"),
        ({"node": "wroker"}, ValueError, "worker.*wroker"),
        ({"node": "db-redis1"}, ValueError, "worker"),
        ({"node": "worker", "event": "silence"}, ValueError, "rolling_restart"),
        ({"node": "worker", "key": "jobs"}, ValueError, "key="),
        ({"for_s": 5}, ValueError, "outage"),
        ({"for_s": 0, "event": "outage"}, ValueError, "for_s"),
    ],
)
def test_bad_input_gets_one_line_before_any_fault(cluster, monkeypatch, wrong, error, named):
    monkeypatch.setattr("cutheal.harness.cluster.drills.verdict.obstacles.FIRST_CALLS_WITHIN_REAL_S", 1)
    pids = [node.pid for node in cluster.nodes]
    with pytest.raises(error, match=f"^.*{named}.*$"):
        cluster.drill(**{"event": "kill", "operation": abs, "done": list, "within_real_s": 1} | wrong)
    assert [node.pid for node in cluster.nodes] == pids


def test_a_done_that_hands_each_number_out_only_once_is_refused(cluster, client):
    with pytest.raises(Inconclusive, match="longer"):
        cluster.drill("kill", partial(client.rpush, "inbox"), done=lambda: client.lpop("inbox", 100) or [])


LOSES_WORK = """
import contextlib, redis
from cutheal.systems import Redis

@pytest.mark.cluster(program=Redis())
def test_it(cluster):
    client = redis.from_url(cluster.primary_url)

    def order(number):
        with contextlib.suppress(redis.RedisError):
            client.rpush("orders", number)

    cluster.drill("outage", order, done=lambda: client.lrange("orders", 0, -1), for_s=0.5, within_real_s=3)
"""


@pytest.mark.slow
def test_the_table_and_the_report_have_the_counts_and_the_length_of_an_outage(inner):
    require(Redis())
    result = inner("--cutheal-bundles=kept", test=LOSES_WORK)
    result.assert_outcomes(failed=1)
    row = r"outage of 0.5 s  work not done .*  (\d+ accepted, [1-9]\d* not done, 0 done twice)"
    (counts,) = re.findall(row, result.stdout.str())
    (report,) = inner.pytester.path.glob("kept/*/report.html")
    assert counts in report.read_text()
