"""Drills a Celery worker: is every invoice sent, whatever happens to the broker or to the worker?

Needs `apt install redis-server` and `pip install celery redis`.

No setting keeps Celery from losing a job when Redis fails. So the application records each order before it
submits the job, and a periodic task submits the job again while the invoice is missing.
"""

import os
import re
import socket
import sqlite3
import sys
from contextlib import closing, suppress
from pathlib import Path
from threading import Event

import pytest
from celery import Celery
from celery.exceptions import OperationalError

from cutheal import DRILLS, Command, ExternalProgram, LogLine
from cutheal.systems import Redis

app = Celery()
app.conf.broker_transport_options = {
    "socket_timeout": 2,
    "socket_connect_timeout": 2,
    "health_check_interval": 2,
    "socket_keepalive": True,
    "socket_keepalive_options": {socket.TCP_KEEPIDLE: 1, socket.TCP_KEEPINTVL: 1, socket.TCP_KEEPCNT: 2},
}
app.conf.broker_pool_limit = 0
app.conf.beat_schedule = {"resubmit": {"task": "resubmit", "schedule": 5}}


def query(statement, *values):
    with closing(sqlite3.connect(os.environ["INVOICES"])) as database, database:
        return database.execute(statement, values).fetchall()


def place_order(number):
    query("INSERT INTO orders VALUES (?)", number)
    with suppress(OperationalError):  # The order is safe, so the job can be submitted later.
        send_invoice.delay(number)


@app.task(name="send_invoice")
def send_invoice(number):
    if not query("SELECT 1 FROM invoices WHERE number = ?", number):
        Event().wait(3)  # the job's work
        query("INSERT OR IGNORE INTO invoices VALUES (?)", number)


@app.task(name="resubmit")
def resubmit():
    for (number,) in query("SELECT number FROM orders EXCEPT SELECT number FROM invoices"):
        send_invoice.delay(number)


def sent_invoices():
    return query("SELECT number FROM invoices")


CELERY = f"-m celery -A {Path(__file__).stem} worker --beat -c 4 -l info --without-mingle --without-gossip"
ENV = {"CELERY_BROKER_URL": "{primary_url[broker]}", "PYTHONPATH": str(Path(__file__).parent)}


@pytest.fixture(scope="module")
def cluster(cluster_factory_module, tmp_path_factory):
    database = str(tmp_path_factory.mktemp("shop") / "invoices.db")
    command = Command([sys.executable, *CELERY.split()], env=ENV | {"INVOICES": database})
    worker = ExternalProgram(command, ready=LogLine(r" ready\."), restart="always", boot_real_s=60)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("INVOICES", database)
        query("CREATE TABLE orders (number PRIMARY KEY)")
        query("CREATE TABLE invoices (number PRIMARY KEY)")
        cluster = cluster_factory_module(nodes={"broker": Redis(), "worker": worker})
        patch.setenv("CELERY_BROKER_URL", cluster.primary_url)
        yield cluster


def test_the_worker_outlasts_a_long_outage(cluster):
    log = cluster["worker"].log
    mark = log.mark()
    result = cluster.drill("outage", place_order, done=sent_invoices, for_s=60)
    # Celery itself sometimes crashes on a connection that it has closed. Any other warning is a failure.
    crashes = re.findall("Unrecoverable error: .*", log.since(mark))
    assert [crash for crash in crashes if "'NoneType' object has no" not in crash] == []
    known = f"worker exited by itself {len(crashes)} time"
    assert [warning for warning in result.warnings if not warning.startswith(known)] == []


@pytest.mark.parametrize("event", DRILLS)
def test_invoices_survive_the_broker(cluster, event):
    # When its broker turns read-only, Celery exits, which alone can take 30 s.
    cluster.drill(event, place_order, done=sent_invoices, within_real_s=60)


@pytest.mark.parametrize("event", ["kill", "rolling_restart"])
def test_invoices_survive_the_worker(cluster, event):
    cluster.drill(event, place_order, done=sent_invoices, node="worker")
