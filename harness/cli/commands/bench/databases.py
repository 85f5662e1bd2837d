"""`cutheal bench disk`: database throughput on a simulated disk, against tmpfs and the real disk."""

import os
import shutil
import signal
import sqlite3
import subprocess
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from functools import cache
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from cutheal.harness.cli.commands.bench.measuring import BenchCase, BenchRun, Goal
from cutheal.harness.http.client import HttpClient
from cutheal.harness.machine.kernel import linux
from cutheal.harness.machine.processes import process_tree
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.programs.external import ExternalProgram
from cutheal.harness.programs.forms import Wsgi
from cutheal.harness.programs.node_plan import NodePlan

OPERATIONS = 200
RESPONSE_TIMEOUT_REAL_S = 60.0
"""Real disks may take 50 ms for a sync."""
LINE = b"an order of twelve bottles of red wine\n"

PATH = os.pathsep.join([os.environ["PATH"], *map(str, Path("/usr/lib/postgresql").glob("*/bin"))])
"""The search path for programs. Debian keeps PostgreSQL's server programs out of the default one."""

ENVIRONMENT = {**os.environ, "PATH": PATH, "PGUSER": "postgres", "PGDATABASE": "postgres"}

RunWorkload = Callable[[], float]
"""Runs a workload and returns its operations per second."""


class DiskWorkload(NamedTuple):
    """An fsync-heavy workload, which is skipped if its program is not installed."""

    description: str
    required_program: str
    prepare: Callable[[Path], RunWorkload]


def disk(run: BenchRun) -> None:
    """Run several fsync-heavy workloads from one process in all three locations."""
    with TemporaryDirectory(dir="/dev/shm") as memory, TemporaryDirectory(dir=run.directory) as machine:
        for directory in (memory, machine):
            Path(directory).chmod(0o755)  # PostgreSQL may run as another user.
        program = ExternalProgram(
            Wsgi(make_worker, env={"MEMORY": memory, "MACHINE": machine}),
            connect=lambda node: HttpClient(f"http://{node.address}", RESPONSE_TIMEOUT_REAL_S),
        )
        with run.cluster(nodes=1, program=program, disk=True) as cluster:
            [worker] = cluster.nodes
            _compare_locations(run, worker.api)
            _shut_down_servers(worker.pid)


def _shut_down_servers(worker_pid: int) -> None:
    """Stop the servers before they are killed with the node, which would leak PostgreSQL's shared memory."""
    servers = linux.children(worker_pid)
    process_tree.send(signal.SIGTERM, servers)
    wait_for(
        "the database servers to exit",
        lambda: list(filter(linux.is_running, servers)),
        lambda running: not running,
        RESPONSE_TIMEOUT_REAL_S,
    )


def _compare_locations(run: BenchRun, worker: HttpClient) -> None:
    for (name, workload), baseline in product(WORKLOADS.items(), ("memory", "machine")):
        if not shutil.which(workload.required_program, path=PATH):
            continue
        # The appends have no goal, because no real program does nothing but sync.
        has_goal = baseline == "memory" and name != "appends"
        goal = Goal.ratio_at_least(0.5) if has_goal else None
        case = BenchCase(f"{workload.description}, on a node's disk / {baseline}", "1/s", goal)
        run.compare_inputs(
            case, lambda path: float(worker.get(path).text), f"/{name}/node", f"/{name}/{baseline}"
        )


def make_worker(node: NodePlan) -> WSGIApplication:
    """Return a WSGI app that runs a workload and responds with its rate, as in `GET /sqlite/node`."""
    locations = {"node": node.data_dir, "memory": os.environ["MEMORY"], "machine": os.environ["MACHINE"]}

    @cache
    def prepare_once(name: str, location: str) -> RunWorkload:
        directory = Path(locations[location], name)
        directory.mkdir()
        return WORKLOADS[name].prepare(directory)

    def app(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        _, name, location = environ["PATH_INFO"].split("/")
        run_workload = prepare_once(name, location)
        rate = run_workload()
        start_response("200 OK", [])
        return [str(rate).encode()]

    return app


def _prepare_appends(directory: Path) -> RunWorkload:
    journal = os.open(directory / "journal", os.O_WRONLY | os.O_CREAT | os.O_APPEND)

    def append() -> None:
        os.write(journal, LINE)
        os.fsync(journal)

    return lambda: _operations_per_s(append)


def _prepare_sqlite(directory: Path) -> RunWorkload:
    def work() -> float:
        with closing(sqlite3.connect(directory / "orders.db", isolation_level=None)) as database:
            database.execute("PRAGMA synchronous=extra")
            database.execute("CREATE TABLE IF NOT EXISTS orders (what TEXT)")
            return _operations_per_s(lambda: database.execute("INSERT INTO orders VALUES (?)", [LINE]))

    return work


def _operations_per_s(operation: Callable[[], object]) -> float:
    started_at = time.monotonic()
    for _ in range(OPERATIONS):
        operation()
    return OPERATIONS / (time.monotonic() - started_at)


def _prepare_redis(directory: Path) -> RunWorkload:
    fsync_options = ["--save", "", "--appendonly", "yes", "--appendfsync", "always"]
    _start_server(["redis-server", "--port", "0", "--unixsocket", "redis", *fsync_options], directory)
    _wait_until_ready(["redis-cli", "-s", "redis", "ping"], "PONG", directory)
    command = ["redis-benchmark", "-s", "redis", "-t", "set", "-n", str(100 * OPERATIONS), "--csv"]

    def work() -> float:
        last_row = _output_of(command, directory).splitlines()[-1]
        requests_per_s = last_row.split(",")[1]
        return float(requests_per_s.strip('"'))

    return work


def _prepare_postgresql(directory: Path) -> RunWorkload:
    user: list[str] = []
    if os.geteuid() == 0:  # PostgreSQL refuses to run as root.
        shutil.chown(directory, "postgres", "postgres")
        user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
    _output_of([*user, "initdb", "-D", "data", "-A", "trust"], directory)
    _start_server([*user, "postgres", "-D", "data", "-h", "", "-k", str(directory)], directory)
    server = ["-h", str(directory)]
    _wait_until_ready(["pg_isready", *server], "accepting", directory)
    _output_of(["pgbench", *server, "-i", "-q"], directory)

    def work() -> float:
        report = _output_of(["pgbench", *server, "-t", str(OPERATIONS)], directory)
        after_label = report.split("tps = ")[1]
        return float(after_label.split()[0])

    return work


def _start_server(command: Sequence[str], directory: Path) -> None:
    """Start a server as a child of the node, so that it is stopped together with the node."""
    subprocess.Popen(command, cwd=directory, env=ENVIRONMENT, stdout=subprocess.DEVNULL)


def _wait_until_ready(command: Sequence[str], expected_output: str, directory: Path) -> None:
    name = f"{command[0]} to print {expected_output}"
    wait_for(
        name,
        lambda: _output_of(command, directory),
        lambda output: expected_output in output,
        RESPONSE_TIMEOUT_REAL_S,
    )


def _output_of(command: Sequence[str], directory: Path) -> str:
    """Return the stdout of a command. Its errors go to the node's log."""
    return subprocess.run(
        command, cwd=directory, env=ENVIRONMENT, stdout=subprocess.PIPE, text=True, check=False
    ).stdout


WORKLOADS: dict[str, DiskWorkload] = {
    "appends": DiskWorkload("lines appended and synced", "true", _prepare_appends),
    "sqlite": DiskWorkload("commits of SQLite", "true", _prepare_sqlite),
    "redis": DiskWorkload("redis, appendfsync always, 50 clients", "redis-benchmark", _prepare_redis),
    "postgresql": DiskWorkload("pgbench", "pgbench", _prepare_postgresql),
}
