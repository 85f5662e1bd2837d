"""Lets an xdist worker send its share of another worker's spread load, from background threads.

The worker may be running tests of its own meanwhile. If it cannot take part, it replies with the reason, and
it stops when the owner of the load dies.
"""

import threading
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

from cutheal.harness.load.client_pool import ClientPool
from cutheal.harness.load.load import LoadMark
from cutheal.harness.load.load_client import LoadClient
from cutheal.harness.load.load_directory import LoadDirectory, Record, all_loads
from cutheal.harness.load.load_plan import LoadPlan
from cutheal.harness.load.load_result import speed_of
from cutheal.harness.load.samples import SampleWriter
from cutheal.harness.machine.kernel.linux import is_running
from cutheal.harness.plan.cluster_plan import ClusterPlan
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.outcomes.errors import CuthealError

POLL_INTERVAL_S = 0.02


class SpreadTest(NamedTuple):
    """What a worker knows from collection about a test that has a spread load."""

    mark: LoadMark
    resolve: Callable[[], ClusterPlan]


class LoadHelper:
    """Watches the run's directory for announced loads until it is closed.

    Args:
        worker: This worker's name.
        run_directory: Shared by all workers of the run.
        tests: The tests with a spread load, by node ID.
    """

    def __init__(self, worker: str, run_directory: Path, tests: Mapping[str, SpreadTest]) -> None:
        self._worker = worker
        self._run_directory = run_directory
        self._tests = tests
        self._seen: set[Path] = set()
        self._senders: list[threading.Thread] = []
        self._closing = threading.Event()
        self._watcher = threading.Thread(target=self._watch, name="cutheal-load-helper", daemon=True)

    def start(self) -> None:
        """Start watching."""
        self._watcher.start()

    def close(self) -> None:
        """Stop watching, and stop sending this worker's share of any load."""
        self._closing.set()
        for thread in (self._watcher, *self._senders):
            thread.join()

    def _watch(self) -> None:
        while not self._closing.wait(POLL_INTERVAL_S):
            for directory in all_loads(self._run_directory):
                if directory.path not in self._seen:
                    self._seen.add(directory.path)
                    self._reply(directory)

    def _reply(self, directory: LoadDirectory) -> None:
        announcement = directory.announcement
        if announcement is None or not announcement["spread"]:
            return
        if announcement["worker"] == self._worker or directory.started:
            return
        refusal = self._reason_to_refuse(announcement)
        directory.reply(self._worker, refusal)
        if refusal is None:
            sender = threading.Thread(target=self._send_share, args=(directory, announcement), daemon=True)
            self._senders.append(sender)
            sender.start()

    def _reason_to_refuse(self, announcement: Record) -> str | None:
        test = self._tests.get(announcement["nodeid"])
        if test is None:
            return f"it has not collected {announcement['nodeid']}"
        try:
            cluster = test.resolve()
        except CuthealError as error:
            return str(error)
        if cluster.name != announcement["program"]:
            return (
                f"the mark and --program name {cluster.name}, but the cluster runs {announcement['program']}"
            )
        return None

    def _send_share(self, directory: LoadDirectory, announcement: Record) -> None:
        if not self._wait(directory, announcement, lambda: directory.started is not None):
            return
        started = directory.started or {}
        client_numbers = started["parts"].get(self._worker)
        if not client_numbers:
            return
        test = self._tests[announcement["nodeid"]]
        assert test.mark.operation is not None, "a spread load has its operation in the mark"
        plan = LoadPlan(**announcement["plan"])
        cluster = test.resolve()
        nodes = [NodePlan.from_json(text) for text in announcement["nodes"]]
        clients = [LoadClient(number, nodes, cluster, plan.seed) for number in client_numbers]
        speed = speed_of(announcement["conditions"])
        writer = SampleWriter(directory.samples_path(self._worker), started["begin"], speed)
        pool = ClientPool(plan, clients, test.mark.operation, writer)
        pool.start()
        self._wait(directory, announcement, lambda: pool.test_error is not None)
        pool.stop()

    def _wait(self, directory: LoadDirectory, announcement: Record, condition: Callable[[], bool]) -> bool:
        """Wait for a condition. Return False if the load stops, its owner dies or this helper is closed."""
        while not condition():
            if directory.is_stopped or not is_running(announcement["pid"]):
                return False
            if self._closing.wait(POLL_INTERVAL_S):
                return False
        return True
