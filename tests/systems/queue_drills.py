"""Drills one of the queues in the table of docs/reference/queues.md."""

import os
import sys
from itertools import product
from pathlib import Path
from typing import NamedTuple

import pytest

from cutheal import DRILLS, Command, ExternalProgram, LogLine, NotRecovered
from cutheal.harness.cluster.drills.drill_log import Drills
from cutheal.harness.cluster.drills.results import DrillVerdict
from cutheal.systems import Postgres, Redis
from tests.systems.worker_queues import OPENERS

SETTINGS = ["defaults", "fixed"]
EVENTS = [*DRILLS, "kill of worker", "rolling_restart of worker"]

WORKERS_MAY_CRASH = pytest.mark.cutheal_accept(
    "dead-thread", reason="an error of the broker ends tasks of some workers, as in Procrastinate"
)


class Worker(NamedTuple):
    script: str
    ready: str
    fix: str = ""
    system: type = Redis


WORKERS = {
    "Celery": Worker("exec celery -A worker_queues.app worker -c 1 -l info", r" ready\."),
    "RQ": Worker(
        'exec rq worker --url "$URL"',
        "Listening on",
        fix="--worker-ttl 16 --job-monitoring-interval 1 --maintenance-interval 10",
    ),
    "Dramatiq": Worker("exec dramatiq worker_queues:app -p 1 -t 1", "Worker process is ready"),
    "Huey": Worker("exec huey_consumer worker_queues.app", "consumer started", fix="--graceful-signal TERM"),
    "Procrastinate": Worker(
        'test -e "$DONE_FILE" || procrastinate -a worker_queues.app schema --apply\n'
        "exec procrastinate -a worker_queues.app worker",
        "Starting worker",
        system=Postgres,
    ),
}


STUCK_BY_DEFAULT = [
    *product(["Celery", "RQ", "Procrastinate"], ["silence"]),
    *product(["RQ", "Dramatiq", "Huey", "Procrastinate"], ["switchover"]),
]
"""These clients have no timeout, or stay with a replica."""

DROPS_THE_RUNNING_JOB = [
    *product(WORKERS, ["defaults"], ["kill of worker"]),
    ("Huey", "defaults", "rolling_restart of worker"),
    ("Huey", "fixed", "kill of worker"),
]


def worker_program(queue, settings, done_file, job_real_s):
    worker = WORKERS[queue]
    script = f"{worker.script} {worker.fix}" if settings == "fixed" else worker.script
    env = {
        "QUEUE": queue,
        "SETTINGS": settings,
        "JOB_REAL_S": str(job_real_s),
        "URL": "{primary_url[db]}",
        "DONE_FILE": str(done_file),
        "PYTHONPATH": str(Path(__file__).parent),
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    }
    command = Command(["sh", "-c", script], env=env)
    return ExternalProgram(command, ready=LogLine(worker.ready), restart="always", boot_real_s=120)


def drill_queue(cluster_factory, queue, settings, title, done_file, job_real_s=0.25):
    """Return the table's words for what went wrong. A drill may leave jobs behind, so each gets a cluster."""
    worker = worker_program(queue, settings, done_file, job_real_s)
    cluster = cluster_factory(nodes={"db": WORKERS[queue].system(), "worker": worker})
    done_file.touch()
    event, _, node = title.partition(" of ")
    options = {"node": node or None, "within_real_s": limit_real_s(queue, settings, title)}
    with OPENERS[queue](cluster.primary_url, settings == "fixed") as (_, submit):
        try:
            cluster.drill(event, submit, done=lambda: done_file.read_text().split(), **options)
        except NotRecovered as error:
            print(error)
    drill = cluster.parts.features[Drills].records[-1]
    print(drill)
    if drill.verdict == DrillVerdict.NOT_RECOVERED:
        return {"stuck"}
    return {word for word, count in [("undone", drill.lost), ("twice", drill.duplicated)] if count}


def limit_real_s(queue, settings, event):
    gets_stuck = settings == "defaults" and (queue, event) in STUCK_BY_DEFAULT
    if gets_stuck or (queue, settings, event) in DROPS_THE_RUNNING_JOB:
        return 15  # The drill waits all this time for the failure.
    if queue == "RQ" and event in ("silence", "kill of worker"):
        return 120  # RQ has timeouts that no setting shortens.
    return 60 if queue == "Procrastinate" else 30  # A call may wait 30 s for a connection of the pool.
