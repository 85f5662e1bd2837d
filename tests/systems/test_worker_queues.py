"""Each cell in the table of the guide for workers is what a drill of that queue finds."""

import os
import sys
from functools import partial
from itertools import product
from pathlib import Path
from typing import NamedTuple

import pytest

from cutheal import DRILLS, Command, ExternalProgram, LogLine, NotRecovered
from cutheal.harness.cluster.drills.results import DrillVerdict
from cutheal.systems import Postgres, Redis
from tests.pages import page
from tests.systems.worker_queues import OPENERS

pytestmark = [pytest.mark.slow, pytest.mark.systems]

ATTEMPTS = 4
"""The table has the usual results. An event that hits the fetch of a job can lose or repeat that job."""

SETTINGS = ["defaults", "fixed"]
EVENTS = [*DRILLS, "kill of worker", "rolling_restart of worker"]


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


def worker_program(queue, settings, done_file):
    worker = WORKERS[queue]
    script = f"{worker.script} {worker.fix}" if settings == "fixed" else worker.script
    env = {
        "QUEUE": queue,
        "SETTINGS": settings,
        "URL": "{primary_url[db]}",
        "DONE_FILE": str(done_file),
        "PYTHONPATH": str(Path(__file__).parent),
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    }
    command = Command(["sh", "-c", script], env=env)
    return ExternalProgram(command, ready=LogLine(worker.ready), restart="always", boot_real_s=120)


def drill_queue(cluster_factory, queue, settings, title, within_real_s, done_file):
    """Return the table's words for what went wrong. A drill may leave jobs behind, so each gets a cluster."""
    worker = worker_program(queue, settings, done_file)
    cluster = cluster_factory(nodes={"db": WORKERS[queue].system(), "worker": worker})
    done_file.touch()
    event, _, node = title.partition(" of ")
    options = {"node": node or None, "within_real_s": within_real_s}
    with OPENERS[queue](cluster.primary_url, settings == "fixed") as (_, submit):
        try:
            cluster.drill(event, submit, done=lambda: done_file.read_text().split(), **options)
        except NotRecovered as error:
            print(error)
    drill = cluster.parts.drills[-1]
    print(drill)
    if drill.verdict == DrillVerdict.NOT_RECOVERED:
        return {"stuck"}
    return {word for word, count in [("undone", drill.lost), ("twice", drill.duplicated)] if count}


def read_table():
    """Return the words of each cell by queue, settings and event."""
    section = page("guides/workers.md").partition("\n| Queue | Settings |")[2].partition("\n\n")[0]
    header, _, *rows = (line.strip("| ").split(" | ") for line in section.replace("`", "").splitlines())
    return {
        (queue.split()[0], settings, event): set(cell.split(", ")) - {"ok"}
        for queue, settings, *cells in rows
        for event, cell in zip(header, cells, strict=True)
    }


def limit_real_s(queue, event, words):
    if words & {"stuck", "undone"}:
        return 15  # The drill waits all this time for the failure.
    if queue == "RQ" and event in ("silence", "kill of worker"):
        return 120  # RQ has timeouts that no setting shortens.
    return 60 if queue == "Procrastinate" else 30  # A call may wait 30 s for a connection of the pool.


def test_the_table_has_every_queue_and_event():
    assert set(read_table()) == set(product(WORKERS, SETTINGS, EVENTS))


@pytest.mark.parametrize("queue", WORKERS)
@pytest.mark.parametrize("settings", SETTINGS)
@pytest.mark.parametrize("event", EVENTS)
def test_a_cell_of_the_table(cluster_factory, tmp_path, queue, settings, event):
    words = read_table()[queue, settings, event]
    certain = {word for word in words if not word.startswith("sometimes ")}
    possible = {word.removeprefix("sometimes ") for word in words}
    drill = partial(drill_queue, cluster_factory, queue, settings, event, limit_real_s(queue, event, words))
    for attempt in range(ATTEMPTS):
        found = drill(tmp_path / f"done-{attempt}")
        if certain <= found <= possible or "stuck" in found ^ certain:
            break
    assert certain <= found <= possible
