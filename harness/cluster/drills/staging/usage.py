"""Finds out from the traffic which servers of a system the application uses."""

from collections.abc import Callable, Collection
from contextlib import ExitStack
from typing import NamedTuple

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.check_log import Checks
from cutheal.harness.cluster.drills.application import SAMPLE_CALLS, Application
from cutheal.harness.cluster.drills.verdict.observations import TEST_PROCESS, Snapshot
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.systems.client_traffic import ClientTraffic

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

BATCH_REAL_S = 5.0
"""A client that collects its writes gets this long to send them."""


class Usage(NamedTuple):
    """The servers that the application talks to, and how it finds them."""

    nodes: Collection[str]
    is_by_primary_address: bool
    followers: Collection[str] = ()
    """The clients that use the primary address. `TEST_PROCESS` includes its subprocesses."""
    is_only_by_primary_address: bool = False
    is_from_host: bool = False
    """Whether a client runs in a namespace, where the primary address is a name in /etc/hosts."""
    is_occasional: bool = False
    """Whether the first few calls have sent nothing to the expected servers."""
    is_local: bool = False
    """Whether they have sent nothing to the other servers either, as a client of other shards would."""


def sample_usage(
    parts: ClusterParts,
    application: Application,
    traffic: ClientTraffic,
    expected: Collection[str],
    should_stop: Callable[[Snapshot], bool],
) -> Usage:
    """Watch a few calls, and more if none reaches an expected server. Checks and `done()` pause for that."""
    with ExitStack() as pauses:
        pauses.enter_context(application.without_readings())
        for workload in parts.features[Checks].workloads:
            pauses.enter_context(workload._paused())  # noqa: SLF001 - it is not meant for tests
        since, packets_before = monotonic(), traffic.packets_by_route()

        def usage() -> Usage:
            served = [seen for seen in traffic.connections() if seen.last_served > since]
            routes = traffic.packets_by_route() - packets_before
            targets = {target for _, target in routes} | {seen.target for seen in served}
            by_address = [seen for seen in served if seen.is_by_primary_address]
            hosts = {source for source, _ in routes if traffic.do_hosts_use_primary_address}
            return Usage(
                nodes={node.name for node in parts.nodes if node.is_running and node.name in targets},
                # The packets of a host do not show by which name it has found a node.
                is_by_primary_address=bool(routes or by_address),
                followers=hosts | {seen.source or TEST_PROCESS for seen in by_address},
                is_only_by_primary_address=not routes and by_address == served,
                is_from_host=bool(routes),
            )

        def has_reached_server() -> bool:
            return any(name in expected for name in usage().nodes)

        have_ended = application.request_calls(SAMPLE_CALLS)
        application.wait("a few calls", lambda seen: should_stop(seen) or have_ended())
        if has_reached_server() or should_stop(application.snapshot()):
            return usage()
        is_local = not usage().nodes
        application.happens("a write to the system", has_reached_server, BATCH_REAL_S)
        return usage()._replace(is_occasional=True, is_local=is_local)
