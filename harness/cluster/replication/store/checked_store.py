"""The store that one replication check examines, and what all steps of the check know about it."""

from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from math import isclose

from cutheal.clock import monotonic
from cutheal.harness.checkers.history.live import LiveHistory
from cutheal.harness.checkers.promises import Promises
from cutheal.harness.cluster.checks.replica_reads import longest_fault_real_s
from cutheal.harness.cluster.checks.replicas import Replicas, poll_until
from cutheal.harness.cluster.checks.store_choice import REPLICATION_CALL, StoreChoice
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.progress import Progress
from cutheal.harness.cluster.replication.judging.moments import Moment
from cutheal.harness.cluster.replication.results import ResultBuilder
from cutheal.harness.cluster.replication.rules.agreed import Agreed
from cutheal.harness.cluster.replication.rules.contents import Contents
from cutheal.harness.cluster.replication.rules.keys import Keys
from cutheal.harness.cluster.replication.store.looks import look_at
from cutheal.harness.programs.part import Part

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

CALL = REPLICATION_CALL

FOR_NODE_S = 3.0
WITHIN_NODE_S = 30.0
"""The defaults of `for_s` and `within_s`, in seconds on the nodes' own clocks."""

PATIENCE_GROWTH = 4
"""A round that is played again gets so many times as long for its steps."""

POLL_REAL_S = 0.1
"""The usual time between two polls. It is long, because a poll reads all data or adds to the history."""


class CannotGoOn(Exception):
    """Ends a check early, for a gap that it has observed."""


@dataclass(slots=True, kw_only=True)
class CheckedStore:
    """The nodes of a store with their clients, the keys and the history so far, and the durations.

    Args:
        parts: The cluster.
        choice: How the store is reached, and what its system declares about it.
        nodes: The nodes that hold its data.
        writers: The names of those that are sent writes. There is at least one.
        promises: What the store promises.
        replicas: The clients of the test's own thread.
        contents: What the nodes hold by their own account.
        history: All operations and faults so far.
        keys: The keys so far.
        for_real_s: How long a fault lasts.
        within_real_s: How long the nodes get to agree.
        election_real_s: How long a whole system gets to replace its leader.
        verdict: What the check has shown so far.
        progress: Tells the user what a slow check is doing.
        refills: Whether a node can return without its data, or None if nothing states that.
        arguments: The test's arguments other than the store, as source code.
    """

    parts: ClusterParts
    choice: StoreChoice
    nodes: Sequence[Node]
    writers: Sequence[str]
    promises: Promises
    replicas: Replicas
    contents: Contents
    history: LiveHistory
    keys: Keys
    for_real_s: float
    within_real_s: float
    election_real_s: float
    restless_after_real_s: float
    verdict: ResultBuilder
    progress: Progress
    refills: bool | None
    arguments: Sequence[str]

    began: float = field(default_factory=monotonic)
    agreed: Agreed = field(default_factory=Agreed)
    moment: Moment = field(default_factory=Moment)
    """What has happened last."""
    do_all_accept_writes: bool = True
    """False if some writers have refused in the preflight, as the followers of a leader may."""
    restarted: list[Node] = field(default_factory=list)
    """The nodes that have been started since the last agreement."""
    wiped: list[Node] = field(default_factory=list)
    """Those of them that have started without their data."""
    attempt: int = 0
    """How often the current round has missed its moment before."""
    latest_tasks: dict[int, Future[None]] = field(default_factory=dict)
    """For each number that marks a thread's operations in the history, the task that has had it last."""

    @property
    def patience_real_s(self) -> float:
        """How long the steps of a round may take. It never applies to a wait for agreement."""
        return float(self.within_real_s * PATIENCE_GROWTH**self.attempt)

    @property
    def running_writers(self) -> list[str]:
        """The names of the writers that are neither down nor paused."""
        return [name for name in self.writers if self.parts.deployment.node(name).is_running]

    @property
    def system(self) -> Part | None:
        """The whole system to which all of its nodes belong, if there is one."""
        first, *others = {node.state.part for node in self.nodes}
        return None if others else first

    @property
    def do_followers_refuse(self) -> bool:
        """Whether its system declares that only the leader accepts writes."""
        return bool(self.choice.declared and self.system and not self.system.any_node_takes_writes)

    def refresh_contents(self) -> None:
        """Read the contents of all nodes."""
        self.contents.observe(look_at(self.nodes, self.replicas))

    def begin_wait(self) -> None:
        """Start a new wait, because the check has changed keys or injected a fault."""
        self.contents.filter.begin_wait(restless_from=monotonic() + self.restless_after_real_s)

    def poll(
        self,
        name: str,
        condition: Callable[[], object],
        within_real_s: float,
        last_seen: Sequence[str] = (),
        *,
        every_real_s: float = POLL_REAL_S,
        is_long_as_a_rule: bool = False,
    ) -> bool:
        """Call a condition until it is true, at least once. Return False on a timeout. Raises NodeDied.

        `name` completes "waiting for ...". The condition may keep what it has found in `last_seen`, whose
        first line a long wait shows to the user. With `is_long_as_a_rule`, only the step is shown.
        """
        began = monotonic()

        def check_and_report() -> object:
            result = condition()
            if is_long_as_a_rule:
                self.progress.report_step()
            elif not result:
                self.progress.report_wait(": ".join([name, *last_seen[:1]]), began)
            return result

        return poll_until(self.parts, name, check_and_report, within_real_s, every_real_s)

    def run_for(self, real_s: float) -> None:
        """Let the nodes run for some time, unless that is negative. Raises NodeDied."""
        if real_s > 0:
            name = f"{self.format_duration(real_s)} to pass"
            self.poll(name, lambda: False, real_s, is_long_as_a_rule=True)

    def format_duration(self, real_s: float) -> str:
        """Format a duration on the clock of histories and reports, which a time scale does not affect."""
        seconds = real_s * self.parts.deployment.speed
        return f"{seconds:.1f}".removesuffix(".0") + " s"

    def format_timeout(self, real_s: float) -> str:
        """Like `format_duration`, but add the value in the unit of `within_s` if that differs."""
        duration, scaled_s = self.format_duration(real_s), real_s / self.parts.time_scale
        is_scaled = not isclose(scaled_s, real_s * self.parts.deployment.speed)
        return f"{duration} ({scaled_s:g} scaled seconds)" if is_scaled else duration

    def note_end_of_fault(self, moment: Moment, began: float) -> None:
        """Give a moment the recorded duration of the fault that was active at `began` and has just ended.

        If there is no such fault, as in a round of several short ones, it gets the time since then.
        """
        history = self.history.snapshot()
        began_ns, to_real = began * 1e9, history.pace.real
        ended = [
            fault
            for fault in history.faults
            if fault.until_ns and to_real(fault.since_ns) <= began_ns <= to_real(fault.until_ns)
        ]
        real_s = longest_fault_real_s(ended, history.pace) or monotonic() - began
        self.moment = moment._replace(duration=self.format_duration(real_s))

    def is_only_writer(self, node: Node) -> bool:
        """Return whether no other node takes writes, so that nothing could refill this one."""
        return [node.name] == list(self.writers)
