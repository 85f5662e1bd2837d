"""Finds out whether a failover has tested any client.

`fail_over()` returns when all is over, so a client that was idle and not connected may never notice it. And
a partition does not apply to the test's own connections, so a client there may never leave the old leader.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.features import Feature
from cutheal.harness.cluster.systems.client_traffic import ClientTraffic
from cutheal.harness.network.forwarding.client_records import ForwardedConnection
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied
from cutheal.outcomes.verdicts import Case, Observation

MOVES_ON_WITHIN_REAL_S = 1.0
"""A client that goes through a list of servers tries the next one this soon after it has rejected one."""


class FailoverAudit:
    """Watches the clients of a system from just before its leader is removed.

    Args:
        traffic: The traffic of the system's clients.
        old: The name of the leader.
        was_checked: Returns whether a workload was running at a time. It has clients on every node by design.
    """

    def __init__(self, traffic: ClientTraffic, old: str, was_checked: Callable[[float], bool]) -> None:
        self._traffic = traffic
        self._old = old
        self._was_checked = was_checked
        self._was_connected = any(seen.is_open and seen.target == old for seen in traffic.connections())
        self._packets_before = traffic.packets()
        self._began = self._ended = monotonic()
        self._was_met = False
        self._has_stayed = False
        self._is_old_away = True

    def on_successor(self) -> None:
        """Note what the clients have done until the successor accepted writes."""
        self._ended = monotonic()
        has_packets = self._traffic.packets() != self._packets_before
        self._was_met = has_packets or self._has_sent() or self._traffic.has_used_api(self._began)

    def on_return(self) -> None:
        """Note what they have sent to the old leader, which may rightly be used again from now on."""
        if self._is_old_away:
            self._is_old_away = False
            with suppress(LinkServerDied):  # The heal or the restart reports that.
                self._examine_old()

    def _examine_old(self) -> None:
        self._was_met |= self._traffic.packets()[self._old] > self._packets_before[self._old]
        connections = [seen for seen in self._traffic.connections() if not self._was_checked(seen.accepted)]
        served = [seen for seen in connections if seen.target == self._old and seen.last_served > self._ended]
        self._was_met |= bool(served)
        self._has_stayed = not all(self._has_moved_on(seen, connections) for seen in served)

    def doubt(self, test_began: float) -> str | None:
        """Return why the failover has not tested the clients, with the remedy. Call this at the end."""
        self.on_return()
        if self._has_stayed:
            return (
                f"a client kept talking to the isolated {self._old}: no cut applies to the test's own "
                "connections; use by='silence', or run the client as a node"
            )
        if (
            self._was_met
            or (self._was_connected and self._has_sent())
            or self._tests_only_servers(test_began)
        ):
            return None
        return (
            "no client met the failover: none sent anything between the fault and the new leader, or came "
            f"back to a connection to {self._old}; use cluster.drill(), which keeps a client busy"
        )

    def _tests_only_servers(self, test_began: float) -> bool:
        """Return whether there is no client, and the test has examined the outcome with `node.api`."""
        # The closed connections of an earlier test that has shared the cluster do not count.
        has_client = any(
            seen.is_open or max(seen.accepted, seen.last_sent) >= test_began
            for seen in self._traffic.connections()
        )
        return (
            not has_client and not self._traffic.packets().total() and self._traffic.has_used_api(self._ended)
        )

    def _has_sent(self) -> bool:
        return any(seen.last_sent > self._began for seen in self._traffic.connections())

    def _has_moved_on(self, tried: ForwardedConnection, connections: Sequence[ForwardedConnection]) -> bool:
        """Return whether a client has only tried the old leader, and has then connected to another node."""
        delays = (seen.accepted - tried.last_served for seen in connections if seen.target != self._old)
        is_brief = not tried.is_open and tried.last_served - tried.accepted < MOVES_ON_WITHIN_REAL_S
        return (
            is_brief
            and tried.accepted > self._began
            and any(0 < delay < MOVES_ON_WITHIN_REAL_S for delay in delays)
        )


@dataclass(slots=True, kw_only=True)
class PastFailover:
    """A failover that has succeeded, with the CLOCK_MONOTONIC times of its fault and of its end."""

    old: str
    new: str
    began: float
    ended: float
    audit: FailoverAudit | None
    """This is None once it has been settled."""
    is_counted: bool
    """Whether the traffic of the clients is known."""
    is_scheduled: bool = False
    """Whether it is one of the faults of a nemesis, of which no client has to meet every one."""
    doubt: str | None = None

    def settle(self, test_began: float) -> list[Observation]:
        """Set `doubt` by what the clients have done so far, and return it. Only the first call does that."""
        audit, self.audit = self.audit, None
        if audit is None:
            return []
        self.doubt = audit.doubt(test_began)
        text = f"fail_over() from {self.old} to {self.new}: {self.doubt}"
        return (
            [Observation(Case.DETAIL if self.is_scheduled else Case.IDLE_FAULT, text)] if self.doubt else []
        )


class Failovers(Feature):
    """The failovers that have succeeded."""

    def __init__(self) -> None:
        self.past: list[PastFailover] = []

    def review(self, since: float, *, has_passed: bool) -> Iterator[Observation]:  # noqa: ARG002
        """Yield each failover that has not tested the clients of the test."""
        for failover in self.past:
            with suppress(LinkServerDied):  # That fails the test by itself.
                yield from failover.settle(since)

    def before_close(self) -> Iterator[Observation]:
        """Yield each failover that no test has reviewed, and that has tested no client."""
        return self.review(0.0, has_passed=True)
