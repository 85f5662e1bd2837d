"""Finds out whether a cut of proxied links met any traffic. Toxiproxy does not count what it discards."""

from collections.abc import Collection
from contextlib import suppress

from cutheal.harness.faults.active import ActiveCut
from cutheal.harness.faults.effects import EffectKind, Stream
from cutheal.harness.faults.node_links import Channel, Link, socket_address
from cutheal.harness.machine.sockets.connection_watch import ConnectionWatch, Usage
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for

_POLL_REAL_S = 0.025


class CutTraffic:
    """Watches the links of one cut, from just before it is applied.

    Args:
        fault: The cut.
        links: All links of its cluster.
        dropped_datagrams: How many datagrams earlier cuts have dropped on its edges.
    """

    def __init__(self, fault: ActiveCut, links: Collection[Link], dropped_datagrams: int) -> None:
        self._fault = fault
        self._dropped_before = dropped_datagrams
        names = {name for name, _ in fault.effects}
        self._links = {_port(link.listen): link for link in links if link.name in names}
        self._cuts_replies = {name for name, effect in fault.effects if effect.stream is Stream.DOWNSTREAM}
        self._usage: list[Usage] = []
        self._watch: ConnectionWatch | None = None
        with suppress(OSError):
            upstreams = {_port(link.upstream) for link in self._links.values()}
            self._watch = ConnectionWatch(self._links.keys() | upstreams)

    def begin(self) -> None:
        """Note that the cut is in place. A connection that has ended by now is no evidence of its effect."""
        if self._watch:
            self._watch.forget_ended_connections()

    def record(
        self, dropped_datagrams: int, dead: Collection[str], delay_real_s: float, *, has_pushes: bool
    ) -> None:
        """Set the fault's `had_no_effect`, or else its `why_not_counted`, by the traffic so far."""
        fault = self._fault
        fault.had_no_effect, fault.why_not_counted, fault.impact = False, None, ""
        if dropped_datagrams > self._dropped_before:
            return
        delay_real_s = 0.0 if fault.is_scheduled else delay_real_s  # A nemesis has to be on time.
        try:
            wait_for("traffic", self._has_met_traffic, bool, delay_real_s, _POLL_REAL_S)
        except OSError:
            fault.had_no_effect, fault.why_not_counted = None, "this kernel does not report on connections"
        except WaitTimeout:
            fault.why_not_counted = self._blind_spot(dead, has_pushes=has_pushes)
            fault.had_no_effect = None if fault.why_not_counted else True
            fault.impact = "affected no traffic" if fault.had_no_effect else ""

    def close(self) -> None:
        """Stop watching."""
        if self._watch:
            self._watch.close()

    def _has_met_traffic(self) -> bool:
        if self._watch is None:
            raise OSError("the watch could not be started")
        self._usage = self._watch.usage()
        return any(
            usage.is_new or usage.sent or (usage.received and link.name in self._cuts_replies)
            for usage in self._usage
            if (link := self._links.get(usage.port))
        )

    def _blind_spot(self, dead: Collection[str], *, has_pushes: bool) -> str | None:
        """Return why there may have been traffic although none was seen, if there is such a reason."""
        if any(effect.kind in (EffectKind.REFUSED, EffectKind.RESET) for _, effect in self._fault.effects):
            return "a connection that is refused or reset may leave no trace"
        if any(link.target in dead for link in self._links.values()):
            return "an attempt to connect to a dead node leaves no trace"
        if has_pushes and any(link.channel is Channel.CLIENT for link in self._links.values()):
            return "pushes to agents are not counted"
        # All links to a server have the same upstream, so its data cannot be attributed to one of them.
        pushing_ports = {usage.port for usage in self._usage if usage.received and not usage.sent}
        for link in filter(None, (self._links.get(usage.port) for usage in self._usage)):
            if link.name in self._cuts_replies and _port(link.upstream) in pushing_ports:
                return f"{link.target} has sent data that may have been meant for {link.source}"
        is_complete = self._watch and self._watch.is_complete
        return None if is_complete else "the kernel did not report when every connection was used"


def _port(address: str) -> int:
    return socket_address(address)[1]
