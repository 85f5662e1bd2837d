"""A scenario: clients run a workload while a test injects faults, and checkers then verify the history.

A violation, or a step that gets stuck, fails the test however loaded the machine was. A run that proves too
little, because of too few writes or too few operations in flight, raises `Inconclusive`.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from cutheal import (
    MODELS,
    Cluster,
    History,
    Inconclusive,
    Node,
    Outcome,
    Verdict,
    Workload,
    WorkloadPlan,
    check_acknowledged,
    check_linearizable,
)
from cutheal.harness.checkers.acknowledged import explain_lost_write
from cutheal.harness.checkers.linearizable import explain_counterexample
from cutheal.harness.cluster.checks.recording import Recording
from cutheal.harness.workload.workload import read_each
from tests.integration.cp.registers import Registers, keys, prepare

STATES_MAX = 200_000
STEP_TIMEOUT_S = 600.0
"""The timeout of every step, in scaled seconds. A step that takes this long is stuck."""

WRITES = ("write", "delete")


KEYS_MAX = 100
"""The keys per scenario. Scenarios that share a cluster use different keys, because each starts empty."""


class HistoryViolation(AssertionError):
    """The checkers have found lost writes, or counterexamples to linearizability."""

    def __init__(self, path: Path, lost_writes: list[str], counterexamples: list[str]) -> None:
        super().__init__("\n".join([f"{path}:", *lost_writes, *counterexamples]))
        self.lost_writes = lost_writes
        self.counterexamples = counterexamples


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadSize:
    """How much work a scenario must do to be conclusive.

    Args:
        clients: The number of concurrent clients.
        keys: The number of keys that they share.
        steady: The number of acknowledged writes to wait for before and after each fault.
        writes: The minimum total number of acknowledged writes.
        in_flight: The minimum number of operations in flight when a fault is injected.
        think_real_s: How long each client waits between two operations.
        seed: The random seed for the operations.
    """

    clients: int
    keys: int
    steady: int
    writes: int
    in_flight: int
    think_real_s: float = 0.0
    seed: str = ""


SHORT = WorkloadSize(clients=4, keys=2, steady=6, writes=12, in_flight=0, think_real_s=0.03)
LONG = WorkloadSize(clients=26, keys=10, steady=130, writes=200, in_flight=20)


@dataclass(slots=True)
class Scenario:
    """A running scenario and what it has observed.

    Args:
        cluster: The cluster under test.
        size: How much work makes the scenario conclusive.
        workload: The clients.
        recording: The history of their operations.
        spare_key: A key that the clients do not use, for a test's own operations. The final read includes it.
    """

    cluster: Cluster
    size: WorkloadSize
    workload: Workload
    recording: Recording
    spare_key: str
    leaders: list[str] = field(default_factory=list)
    in_flight: list[int] = field(default_factory=list)
    _fault_times_ns: list[int] = field(default_factory=list)

    def wait_for_writes(self) -> None:
        """Wait until the cluster has acknowledged another `size.steady` writes."""
        goal = self.workload.acknowledged + self.size.steady
        self.cluster.wait_until(
            lambda: self.workload.acknowledged, lambda done: done >= goal, within_s=STEP_TIMEOUT_S
        )

    def leader(self) -> Node:
        """Wait for a leader, record it for the summary, and return it."""
        leader = self.cluster.wait_leader(within_s=STEP_TIMEOUT_S)
        self.leaders.append(f"{leader.name} in term {leader.raft.term}")
        return leader

    def mark_fault(self) -> None:
        """Wait until enough operations are in flight, and record the time as that of a fault."""
        self.cluster.wait_until(
            lambda: self.workload.in_flight,
            lambda in_flight: in_flight >= self.size.in_flight,
            within_s=STEP_TIMEOUT_S,
        )
        self._fault_times_ns.append(time.monotonic_ns())

    def check(self) -> History:
        """Check the history and return it.

        Raises:
            HistoryViolation: The history is not linearizable, or an acknowledged write was lost.
            Inconclusive: The history proves too little.
        """
        history = self.recording.history()
        self.in_flight = [history.in_flight(time_ns) for time_ns in self._fault_times_ns]
        durability = check_acknowledged(history.operations)
        linearizability = check_linearizable(history.operations, MODELS["map"], states_max=STATES_MAX)
        lost_writes = [explain_lost_write(write) for write in durability.lost]
        counterexamples = [explain_counterexample(example) for example in linearizability.counterexamples]
        if lost_writes or counterexamples:
            raise HistoryViolation(self.recording.path, lost_writes, counterexamples)
        if Verdict.UNKNOWN in (durability.verdict, linearizability.verdict):
            raise Inconclusive(f"the checkers reached no verdict on {self.recording.path}")
        if (writes := _acknowledged_writes(history)) < self.size.writes:
            raise Inconclusive(f"only {writes} writes were acknowledged")
        if any(count < self.size.in_flight for count in self.in_flight):
            raise Inconclusive(f"only {min(self.in_flight)} operations were in flight at a fault")
        return history

    def summary(self, history: History) -> str:
        changes = sum(before != after for before, after in zip(self.leaders, self.leaders[1:], strict=False))
        return (
            f"no violation: {_acknowledged_writes(history)} writes acknowledged, {changes} leader change"
            f"{'' if changes == 1 else 's'} ({' -> '.join(self.leaders) or 'leader not recorded'}), "
            f"{' and '.join(map(str, self.in_flight)) or 'none'} operations in flight at the fault, "
            f"{len(history.operations)} operations in all, {history.count(Outcome.FAIL)} definitely failed, "
            f"{history.count(Outcome.INFO)} indeterminate"
        )


@contextmanager
def run_workload(cluster: Cluster, size: WorkloadSize) -> Iterator[Scenario]:
    """Run clients that read, write and delete during the block, and then read every key once more."""
    prepare(cluster)
    first = KEYS_MAX * len(cluster.histories) + 1
    plan = WorkloadPlan(
        clients=size.clients,
        keys=keys(size.keys, first),
        seed=size.seed,
        think_real_s=size.think_real_s,
    )
    nodes = cluster.nodes
    with cluster.record() as recording:
        workload = Workload(plan, recording.writer, lambda number: Registers(nodes, number))
        scenario = Scenario(cluster, size, workload, recording, keys(KEYS_MAX, first)[-1])
        with workload:
            scenario.wait_for_writes()
            yield scenario
        _read_all_keys(cluster, scenario, plan)


def _read_all_keys(cluster: Cluster, scenario: Scenario, plan: WorkloadPlan) -> None:
    scenario.leader()
    reader = Registers([node for node in cluster.nodes if node.is_running], 0)
    try:
        all_keys = [*plan.keys, scenario.spare_key]
        read_each(
            scenario.recording.writer, reader, all_keys, within_real_s=STEP_TIMEOUT_S * cluster.time_scale
        )
    finally:
        reader.close()


def _acknowledged_writes(history: History) -> int:
    return history.count(Outcome.OK, *WRITES)
