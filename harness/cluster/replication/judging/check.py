"""The parts of a check that is under way. A verdict or a failure draws on all of them."""

from dataclasses import dataclass, field

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.clients.store_client import StoreClient
from cutheal.harness.cluster.replication.judging.moments import Moment
from cutheal.harness.cluster.replication.results import ResultBuilder
from cutheal.harness.cluster.replication.rules.agreed import Agreed
from cutheal.harness.cluster.replication.rules.contents import Contents
from cutheal.harness.cluster.replication.rules.look import Look
from cutheal.harness.cluster.replication.store.checked_store import CheckedStore
from cutheal.harness.cluster.replication.store.looks import look_at
from cutheal.harness.cluster.replication.timing import Timing

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


@dataclass(slots=True)
class Course:
    """What has happened to the store so far.

    Args:
        moment: What has happened last.
        do_all_accept_writes: False if some writers have refused in the preflight, as followers may.
        restarted: The nodes that have been started since the last agreement.
        wiped: Those of them that have started without their data.
    """

    moment: Moment = field(default_factory=Moment)
    do_all_accept_writes: bool = True
    restarted: list[Node] = field(default_factory=list)
    wiped: list[Node] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Check:
    """Code that needs only a few of these parts takes those. `client` belongs to the test's own thread."""

    store: CheckedStore
    timing: Timing
    client: StoreClient
    verdict: ResultBuilder
    contents: Contents
    agreed: Agreed = field(default_factory=Agreed)
    course: Course = field(default_factory=Course)

    def look(self) -> Look:
        """Return what the nodes hold by their own account."""
        return look_at(self.store.nodes, self.client.replicas)

    def refresh_contents(self) -> Contents:
        """Take another look, and return the contents with it."""
        self.contents.observe(self.look())
        return self.contents

    def begin_wait(self) -> None:
        """Start a new wait, because the check has changed keys or injected a fault."""
        self.contents.filter.begin_wait(restless_from=monotonic() + self.timing.usual_for_real_s)
