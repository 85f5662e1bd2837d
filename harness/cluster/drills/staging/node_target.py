"""A node of the application as the target of a drill: its crash, or its deployment."""

from collections.abc import Callable

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.drills.application import Application
from cutheal.harness.cluster.drills.plan import CALL, DrillPlan
from cutheal.harness.cluster.drills.verdict import obstacles
from cutheal.harness.cluster.drills.verdict.observations import Period, Snapshot, Staged, Surroundings
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.systems.failover import step_timeout_s
from cutheal.harness.programs.protocol import Unsupported
from cutheal.outcomes.verdicts import Case, Observation

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

GRACE_S = 30.0
"""A deployment waits this long, on the node's clock, between SIGTERM and SIGKILL. So does Kubernetes."""

NOTICE_REAL_S = 0.5
"""The node stays down for this long, and for two calls or two short jobs, so that its absence shows."""

NO_WORK_IN_PROGRESS = (
    "The node may have been idle when it was stopped, so the drill can miss the loss of work in progress. "
    "Make each job or request take 0.2 s or more."
)


def find_node(parts: ClusterParts, wanted: Node | str) -> Node:
    """Return the node that `node=` names. Raises ValueError or Unsupported."""
    nodes = [node for node in parts.nodes if node.state.part is None]
    node = next((node for node in nodes if wanted in (node, node.name)), None)
    if node is None:
        names = ", ".join(node.name for node in nodes) or "this cluster has none"
        raise ValueError(
            f"{CALL}: node: expected a node of the application ({names}), or None to target the servers, "
            f"got {wanted!r}"
        )
    if not node.is_running:
        raise Unsupported(f"{node.name} is {node.condition}; call cluster.restore() first", call=CALL)
    return node


class NodeTarget:
    """Implements `Target`."""

    def __init__(self, parts: ClusterParts, node: Node, plan: DrillPlan, application: Application) -> None:
        self._parts, self._node, self._event, self._application = parts, node, plan.event, application

    def prepare(self, should_stop: Callable[[Snapshot], bool]) -> None:
        """Do nothing. Only the event can show whether the operation needs the node."""

    def stage(self) -> Staged:
        """Stop the node in the middle of its work, start it again, and return when it is ready."""
        node, facts = self._node, []
        if not self._application.wait_for_mid_work() and self._application.ledger:
            facts.append(NO_WORK_IN_PROGRESS)
        began = monotonic()
        if self._event == "kill":
            node.kill()
        elif not node.injector.stop_for_deployment(GRACE_S / self._parts.deployment.pace.speed):
            facts.append(f"{node.name} was still running {GRACE_S:g} s after SIGTERM, and got SIGKILL.")
        try:
            away = self._stay_away()
        finally:
            node.injector.start_again()
        self._parts.waits.wait_back(node, step_timeout_s(self._parts))
        ended = monotonic()
        return Staged(
            event=self._event,
            description=f"{node.name} was started again",
            began=began,
            ended=ended,
            down=Period(began, ended),
            away=away,
            node=node.name,
            has_twin=any(
                other is not node and other.is_running and other.state.spec.family == node.state.spec.family
                for other in self._application.nodes
            ),
            doubts=tuple(Observation(Case.DETAIL, text) for text in facts),
        )

    def _stay_away(self) -> Period:
        application, stopped_at = self._application, monotonic()
        ledger = application.ledger
        job_real_s = min(ledger.job_real_s, NOTICE_REAL_S) if ledger else 0
        real_s = NOTICE_REAL_S + 2 * max(application.call_real_s, job_real_s)
        if ledger:  # The node's last work must not look as if it were done without the node.
            application.happens("a reading", lambda: ledger.log.read_at > stopped_at, real_s)
        since = monotonic()
        application.request_calls(1)
        self._parts.waits.run_for(real_s / self._parts.time_scale)
        return Period(since, monotonic())

    def confirm(self, staged: Staged, should_stop: Callable[[Snapshot], bool]) -> Staged:  # noqa: ARG002 - it does not wait
        """Raise Inconclusive if the operation does not need the node, and no other could stand in for it."""
        if len(self._application.nodes) == 1 and (
            problem := obstacles.unused_node(self._application.snapshot(), staged)
        ):
            raise obstacles.inconclusive(problem)
        return staged

    def surroundings(self, staged: Staged) -> Surroundings:
        """Return the errors of the application. Its connections are all new."""
        return self._application.surroundings(staged.began)

    def restore(self) -> bool:
        """Return False, because the event itself has started the node again."""
        return False
