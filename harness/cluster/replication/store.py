"""The store that one replication check examines, and what all steps of the check know about it."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from cutheal.clock import monotonic
from cutheal.harness.checkers.history.live import LiveHistory
from cutheal.harness.checkers.promises import Promises
from cutheal.harness.cluster.checks.replicas import Replicas, happens
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.replication.contents import Contents
from cutheal.harness.cluster.replication.keys import Keys
from cutheal.harness.cluster.replication.progress import Progress
from cutheal.harness.cluster.replication.results import ResultBuilder
from cutheal.harness.programs.part import Part
from cutheal.harness.programs.replicated_store import ReplicatedStore

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

CALL = "check_replication"

POLL_REAL_S = 0.1
"""A poll reads all data of every node, or adds reads to the history."""


@dataclass(slots=True, kw_only=True)
class CheckedStore:
    """The nodes of a store with their clients, the keys and the history so far, and the durations.

    Args:
        parts: The cluster.
        nodes: The nodes of the store.
        writers: The names of those that are sent writes.
        promises: What the store promises.
        stated: What its system says about it, if anything.
        has_stated_functions: Whether it is written and read as its system says, and not as the test does.
        replicas: The clients of the test's own thread.
        contents: What the nodes hold by their own account.
        history: All operations and faults so far.
        keys: The keys so far.
        for_real_s: How long a fault lasts.
        within_real_s: How long the nodes get to agree.
        election_real_s: How long a whole system gets to replace its leader.
        verdict: What the check has shown so far.
        progress: Tells the user what a slow check is doing.
        arguments: The test's arguments other than the store, as source code.
    """

    parts: ClusterParts
    nodes: Sequence[Node]
    writers: Sequence[str]
    promises: Promises
    stated: ReplicatedStore | None
    has_stated_functions: bool
    replicas: Replicas
    contents: Contents
    history: LiveHistory
    keys: Keys
    for_real_s: float
    within_real_s: float
    election_real_s: float
    verdict: ResultBuilder
    progress: Progress
    arguments: Sequence[str]

    began: float = field(default_factory=monotonic)
    agreed_at: float = 0.0
    """The CLOCK_MONOTONIC time at which the nodes last agreed on all keys."""
    moment: str = "without any fault"
    """What has happened last. It completes the first line of a failure."""
    do_all_take_writes: bool = True
    """False if some nodes refuse writes without a fault, as the followers of a leader may."""
    restarted: list[Node] = field(default_factory=list)
    """The nodes that have been started since the last agreement."""

    @property
    def system(self) -> Part | None:
        """The whole system to which all of its nodes belong, if there is one."""
        first, *others = {node.state.part for node in self.nodes}
        return None if others else first

    @property
    def do_followers_refuse(self) -> bool:
        """Whether its system says that clients have to find the leader."""
        return bool(self.stated and self.system and not self.system.any_node_takes_writes)

    def happens(
        self,
        name: str,
        condition: Callable[[], object],
        within_real_s: float,
        last_seen: Sequence[str] = (),
        *,
        poll_real_s: float = POLL_REAL_S,
    ) -> bool:
        """Poll a condition, and return whether it came true in time. Raises NodeDied.

        The condition may keep a description of what it has found in `last_seen`, for the lines of progress.
        """
        began = monotonic()

        def poll() -> object:
            result = condition()
            if not result:
                self.progress.report_wait(": ".join([name, *last_seen[:1]]), began)
            return result

        return happens(self.parts, name, poll, within_real_s, poll_real_s)

    def run_for(self, real_s: float) -> None:
        """Let the nodes run, unless the duration is negative."""
        if real_s > 0:
            name = f"{self.format_duration(real_s)} to pass"
            happens(self.parts, name, self.progress.report_step, real_s, POLL_REAL_S)

    def format_duration(self, real_s: float) -> str:
        """Format a duration in the unit of `for_s` and `within_s`."""
        scaled_s = real_s / self.parts.time_scale
        return f"{scaled_s:.0f} s" if scaled_s >= 2 else f"{scaled_s:.1f} s"

    def is_only_writer(self, node: Node) -> bool:
        """Return whether no other node takes writes, so that nothing could refill this one."""
        return [node.name] == list(self.writers)
