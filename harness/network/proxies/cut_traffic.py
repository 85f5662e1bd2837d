"""Finds out whether a cut of proxied links met any traffic. Toxiproxy does not count what it discards."""

from collections.abc import Callable, Collection
from contextlib import suppress

from cutheal.harness.faults.active import ActiveCut
from cutheal.harness.faults.effects import EffectKind, Stream
from cutheal.harness.faults.node_links import Link, socket_address
from cutheal.harness.machine.platforms import why_linux_is_needed
from cutheal.harness.machine.sockets.connection_watch import UNKNOWN_PORT, ConnectionWatch
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for

_POLL_REAL_S = 0.025


class CutTraffic:
    """Watches the links of one cut, from just before it is applied.

    Args:
        fault: The cut.
        links: The links that it affects.
        count_unreported: Counts the dropped datagrams and the refused attempts on these links so far.
        entrances: The addresses in front of the links, which may refuse connections in their place.
        may_miss_attempts: Whether a link refuses a source whose attempts only the kernel can report.
    """

    def __init__(
        self,
        fault: ActiveCut,
        links: Collection[Link],
        count_unreported: Callable[[], int],
        entrances: Collection[str],
        *,
        may_miss_attempts: bool,
    ) -> None:
        self._fault = fault
        self._count_unreported = count_unreported
        self._unreported_before = count_unreported()
        self._links = {_port(link.listen): link for link in links}
        self._entrances = set(map(_port, entrances))
        self._cuts_replies = {name for name, effect in fault.effects if effect.stream is Stream.DOWNSTREAM}
        self._has_unknown_refusal = False
        self._watch: ConnectionWatch | None = None
        ports = self._links.keys() | self._entrances | ({UNKNOWN_PORT} if may_miss_attempts else set())
        self._upstreams = {_port(link.upstream) for link in links}
        self._loses_only_replies = all(
            effect.kind is EffectKind.LOST and effect.stream is Stream.DOWNSTREAM
            for _, effect in fault.effects
        )
        if self._loses_only_replies:
            ports |= self._upstreams
        with suppress(OSError):
            self._watch = ConnectionWatch(ports, while_open=self._upstreams)

    def begin(self) -> None:
        """Note that the cut is in place. A connection that has ended by now is no evidence of its effect."""
        if self._watch:
            self._watch.forget_ended_connections()

    def record(self, delay_real_s: float) -> None:
        """Set the fault's `had_no_effect`, or else its `why_not_counted`, by the traffic so far."""
        fault = self._fault
        if fault.had_no_effect is False:
            return
        delay_real_s = 0.0 if fault.is_scheduled else delay_real_s  # A nemesis has to be on time.
        is_idle, blind_spot = True, None
        try:
            wait_for("traffic", self._has_met_traffic, bool, delay_real_s, _POLL_REAL_S)
            is_idle = False
        except OSError:
            blind_spot = why_linux_is_needed("counting it") or "this kernel does not report on connections"
        except WaitTimeout:
            blind_spot = self._blind_spot()
        fault.had_no_effect, fault.why_not_counted = None if blind_spot else is_idle, blind_spot
        fault.impact = "affected no traffic" if fault.had_no_effect else ""

    def close(self) -> None:
        """Stop watching."""
        if self._watch:
            self._watch.close()

    def _has_met_traffic(self) -> bool:
        if self._count_unreported() > self._unreported_before:
            return True
        if self._watch is None:
            raise OSError("the watch could not be started")
        connections = self._watch.usage()
        self._has_unknown_refusal = any(usage.port == UNKNOWN_PORT for usage in connections)
        if self._loses_only_replies and not any(
            usage.received for usage in connections if usage.port in self._upstreams
        ):
            return False
        # All links to a server have the same upstream. The proxy's own connection there is recognized by
        # having sent as many bytes as the link's client.
        pushed = {
            (usage.port, usage.sent_bytes) for usage in connections if usage.received and not usage.is_new
        }
        for usage in connections:
            if link := self._links.get(usage.port):
                has_reply = usage.received or (_port(link.upstream), usage.sent_bytes) in pushed
                if usage.is_new or usage.sent or (has_reply and link.name in self._cuts_replies):
                    return True
            elif usage.port in self._entrances and usage.is_new and not usage.sent_bytes:
                return True
        return False

    def _blind_spot(self) -> str | None:
        """Return why there may have been traffic although none was seen, if there is such a reason."""
        if self._has_unknown_refusal:
            return "the kernel does not report which port has refused a blocking connect()"
        if self._watch and self._watch.has_overflowed:
            return "the kernel has dropped some of its reports on connections"
        return None


def _port(address: str) -> int:
    return socket_address(address)[1]
