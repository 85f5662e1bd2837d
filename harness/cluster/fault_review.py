"""Finds out at the end of a test whether its faults have tested anything, and what they did to the nodes."""

from collections.abc import Iterator
from contextlib import ExitStack, suppress

from cutheal.harness.cluster.deployment import Deployment
from cutheal.harness.cluster.faults import ClusterFaults
from cutheal.harness.cluster.features import Feature
from cutheal.harness.faults.idle_faults import idle_faults
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied
from cutheal.outcomes.verdicts import Case, Observation

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class FaultReview(Feature):
    """The end-of-test steps of a cluster's faults."""

    def __init__(self, deployment: Deployment, faults: ClusterFaults) -> None:
        self._deployment = deployment
        self._faults = faults

    def disarm(self, *, requires_events: bool) -> None:
        """Heal the cuts that select requests, each of which has to have hit one."""
        with ExitStack() as steps:
            for cut in self._faults.selective_cuts() if requires_events else ():
                steps.callback(cut.heal)

    def review(self, since: float, *, has_passed: bool) -> Iterator[Observation]:
        """Yield dead threads, shared files, faults that met nothing, and traffic that went around a cut."""
        faults = [fault for fault in self._faults.injected if fault.ended is None or fault.ended >= since]
        warnings = self._deployment.node_warnings
        warnings.look()
        yield from warnings.take_dead_threads()
        sharing = Case.OUTSIDE_STATE if any(fault.edges for fault in faults) else Case.DETAIL
        yield from (Observation(sharing, text) for text in warnings.shared_files())
        untested = self._faults.take_untested()
        if has_passed:  # A failure may have cut a fault short.
            yield from (Observation(Case.UNSTARTED_FAULT, text) for text in untested)
            yield from self._idle_faults(since)
        yield from self._deployment.links.review_bypasses(has_passed=has_passed)

    def _idle_faults(self, since: float) -> Iterator[Observation]:
        faults = [fault for fault in self._faults.injected if fault.active_since >= since]
        with suppress(LinkServerDied):  # That fails the test by itself.
            for fault in faults:
                fault.await_traffic()
            self._deployment.links.count_traffic()  # of the cuts that the test has left active
        has_stopped_node = any(
            at >= since and condition is not ProcessState.RUNNING
            for node in (*self._deployment.nodes, *self._deployment.removed)
            for at, condition in node.conditions
        )
        return idle_faults(faults, has_nemesis_stopped_node=has_stopped_node)
