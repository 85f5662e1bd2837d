"""The servers that links lead to, and the control probes that check them independently of any cut.

Each target has a control proxy that is never cut. A round of probes therefore always has a reply with which
to size its silence window, even if every link is cut. A target that fails its control probe is reported as
unresponsive, so that its silence is never mistaken for a working cut or blamed on a link.
"""

import json
import socket
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cache, partial

from msgspec import structs

from cutheal.harness.faults.node_links import Channel, Link, Target, socket_address
from cutheal.harness.http.wire import http_request
from cutheal.harness.machine.sockets.connection_watch import hide_from_watches
from cutheal.harness.machine.sockets.ports import accepts
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for
from cutheal.harness.network.proxies.verification.matrix import StepOutcome
from cutheal.harness.network.proxies.verification.probe_protocols import (
    HttpProbe,
    ProbeProtocol,
    RecordedProbe,
    protocols_by_channel,
)
from cutheal.harness.network.proxies.verification.probe_recorder import (
    ProbeFailed,
    record_probe,
    sends_greeting,
)
from cutheal.harness.network.proxies.verification.probe_rounds import ProbeExchange, run_round
from cutheal.harness.programs.protocol import PROBE_PATH, Probing
from cutheal.outcomes.errors import CuthealError

CONTROL_TIMEOUT_S = 2.0
START_TIMEOUT_S = 10.0


class TargetNotAnswering(CuthealError):
    """A node does not respond even to probes that bypass all cuts, so its links cannot be verified.

    Example:
        with pytest.raises(TargetNotAnswering):
            cluster.isolate("s1")  # s2 is running but has closed its port
    """


class Targets:
    """The targets of one cluster's links, by upstream address.

    Methods that contact a target raise `TargetNotAnswering` if it does not respond.

    Args:
        probing: returns an endpoint's probe path or `probe=` function, or None if it has neither.
        own_formats: the probes for channels that have a protocol of their own.
        start_real_s: the wall-clock time that a target may take to start, if that exceeds the default.
    """

    def __init__(
        self,
        probing: Callable[[str], Probing] = lambda _endpoint: PROBE_PATH,
        own_formats: Mapping[Channel, ProbeProtocol] | None = None,
        start_real_s: float = 0.0,
    ) -> None:
        self.starting: set[str] = set()
        """The upstreams that have not responded since their start. The next round waits for them."""
        self.not_running: set[str] = set()
        """The endpoints that are dead or paused, and therefore are not probed."""
        self._start_timeout_s = max(start_real_s, START_TIMEOUT_S)
        self._probing = cache(probing)
        self._own_formats = own_formats or {}
        self._protocols: dict[str, dict[Channel, ProbeProtocol]] = {}
        self._targets: dict[str, Target] = {}
        self._greeting_bytes: dict[int, int] = {}
        """The length of the servers' greeting, by the `id` of their `probe=` function."""

    def add(self, target: Target) -> None:
        """Add or replace a target. The next round waits until it responds."""
        self._targets[target.upstream] = target
        self.starting.add(target.upstream)
        self._protocol(target.endpoint, target.channel)  # set up now, so that the first cut is not delayed

    def remove(self, upstream: str) -> None:
        """Forget a target."""
        self._targets.pop(upstream, None)
        self.starting.discard(upstream)

    def mark_starting(self, endpoint: str) -> None:
        """Record that an endpoint was restarted. The next round waits until it responds."""
        self.starting |= {target.upstream for target in self._targets.values() if target.endpoint == endpoint}

    def protocol_of(self, link: Link) -> ProbeProtocol:
        """Return the format of the probes over a link."""
        return self._protocol(link.target, link.channel)

    def responsive_links(self, links: Collection[Link]) -> list[Link]:
        """Return the links whose targets can respond to a probe now."""
        may_close = {
            link.upstream for link in links if link.channel is Channel.PROBE or link.sometimes_closed
        }
        closed = {address for address in may_close if not _is_listening(address)}
        return [link for link in links if link.target not in self.not_running and link.upstream not in closed]

    def is_greeting(self, link: Link, received_bytes: int) -> bool:
        """Return whether an unexpected reply is really the server's greeting, and if so, remember its length.

        A greeting is normally measured when the probe is recorded, but a stall of the machine can hide it.
        """
        if not isinstance(self.protocol_of(link), RecordedProbe):
            return False
        if not sends_greeting(link.upstream, received_bytes):
            return False
        function = self._probing(link.target)
        self._greeting_bytes[id(function)] = received_bytes
        for endpoint, protocols in self._protocols.items():
            for channel, protocol in protocols.items():
                if isinstance(protocol, RecordedProbe) and self._probing(endpoint) is function:
                    protocols[channel] = structs.replace(protocol, greeting_bytes=received_bytes)
        return True

    def await_started(self, upstreams: Iterable[str]) -> None:
        """Wait until those of the targets that are starting respond to a control probe."""
        starting = [upstream for upstream in upstreams if upstream in self.starting]
        if not starting:
            return
        targets = [self._targets[upstream] for upstream in starting]
        try:
            self._retry_while_starting("targets to respond to probes", lambda: self.probe_directly(starting))
        except TargetNotAnswering as timeout:
            raise TargetNotAnswering(f"{timeout}{_closed_port_hint(targets)}") from None
        for target in targets:
            self._record_user_probe(target)
        self.starting.difference_update(starting)

    def control_exchanges(self, upstreams: Iterable[str]) -> dict[str, ProbeExchange]:
        """Return a control probe for each target, ready to be run."""
        return {upstream: self._control_exchange(self._targets[upstream]) for upstream in upstreams}

    def require_replies(self, controls: Mapping[str, ProbeExchange]) -> None:
        """Close control probes that have run, and raise unless all of them succeeded."""
        failures = []
        for upstream, control in controls.items():
            control.close()
            if not control.succeeded:
                failures.append(f"{_describe_target(self._targets[upstream])} ({_describe_outcome(control)})")
        if failures:
            raise TargetNotAnswering(f"no reply to a probe that bypassed all cuts: {', '.join(failures)}")

    def probe_directly(self, upstreams: Iterable[str]) -> None:
        """Run a control probe against each target, and raise unless all of them succeed."""
        controls = self.control_exchanges(upstreams)
        run_round(list(controls.values()), (), CONTROL_TIMEOUT_S)
        self.require_replies(controls)

    def require_accepting(self, links: Iterable[Link]) -> None:
        """Check that the started targets that take no probes at least accept connections."""
        connect_only = {link.upstream for link in links if not self.protocol_of(link).sends_request}
        self.probe_directly(connect_only - self.starting)

    def arrival_times(self, ids_by_address: Mapping[str, Sequence[str]]) -> dict[str, float]:
        """Ask targets which of these probes they have received. Return the CLOCK_MONOTONIC times by ID."""
        queries = []
        for address, probe_ids in ids_by_address.items():
            path = self._probe_path(self._targets[address].endpoint) or ""
            request = http_request("GET", f"{path}?id={','.join(probe_ids)}")
            queries.append(ProbeExchange(address=address, request=request, protocol=HttpProbe(path)))
        run_round(queries, (), CONTROL_TIMEOUT_S)
        for query in queries:
            query.close()
        times = {}
        for query in queries:
            if not query.succeeded:
                raise TargetNotAnswering(
                    f"the node at {query.address} did not report which probes it received "
                    f"({_describe_outcome(query)})"
                )
            times.update(json.loads(query.body)["seen"])
        return {probe_id: time for probe_id, time in times.items() if time is not None}

    def _protocol(self, endpoint: str, channel: Channel) -> ProbeProtocol:
        if endpoint not in self._protocols:
            self._protocols[endpoint] = protocols_by_channel(self._probe_path(endpoint), self._own_formats)
        return self._protocols[endpoint][channel]

    def _probe_path(self, endpoint: str) -> str | None:
        probing = self._probing(endpoint)
        return probing if isinstance(probing, str) else None

    def _record_user_probe(self, target: Target) -> None:
        """Record the request of the target's `probe=` function, if it has one that is not yet recorded."""
        function = self._probing(target.endpoint)
        if not callable(function) or target.channel not in (Channel.PEER, Channel.CLIENT):
            return
        if self._protocol(target.endpoint, target.channel).sends_request:
            return
        record = partial(record_probe, function, target.upstream, self._greeting_bytes.get(id(function)))
        recorded = self._retry_while_starting(f"{target.endpoint} to respond to probe=", record, ProbeFailed)
        self._greeting_bytes[id(function)] = recorded.greeting_bytes
        self._protocols[target.endpoint][target.channel] = recorded

    def _retry_while_starting[T](
        self, description: str, attempt: Callable[[], T], retry_on: type[Exception] = TargetNotAnswering
    ) -> T:
        try:
            return wait_for(description, attempt, lambda _: True, self._start_timeout_s, tolerate=(retry_on,))
        except WaitTimeout as timeout:
            raise TargetNotAnswering(str(timeout)) from None

    def _control_exchange(self, target: Target) -> ProbeExchange:
        protocol = self._protocol(target.endpoint, target.channel)
        if not protocol.sends_request:
            # The control proxy would accept a connection even if the target did not.
            return ProbeExchange(address=target.upstream, request=b"", protocol=protocol, connect_only=True)
        request = protocol.request(protocol.make_id("control"))
        return ProbeExchange(address=target.control, request=request, protocol=protocol)


def open_probe_connection(address: str) -> socket.socket:
    """Return a non-blocking connection for later probes."""
    sock = socket.create_connection(socket_address(address), CONTROL_TIMEOUT_S)
    sock.setblocking(False)
    hide_from_watches(sock)
    return sock


def _is_listening(address: str) -> bool:
    return accepts(*socket_address(address), CONTROL_TIMEOUT_S)


def _describe_target(target: Target) -> str:
    placeholder = f"{{listen[{target.port}]}} " if target.port else ""
    return f"{target.endpoint} at {placeholder}{target.upstream}"


def _describe_outcome(exchange: ProbeExchange) -> str:
    if exchange.connect is None:
        return "the connection timed out"
    if exchange.outcome is StepOutcome.OK and exchange.received:
        return f"responded with {exchange.status_line!r} instead of 200"
    return str(exchange.outcome or StepOutcome.SILENT)


def _closed_port_hint(targets: Sequence[Target]) -> str:
    """Return advice to append to an error if some of the targets' ports are closed."""
    closed_ports = {target.port for target in targets if not _is_listening(target.upstream)}
    if named_ports := sorted(closed_ports - {""}):
        return f"; if the port is meant to be closed, use Command(..., sometimes_closed={named_ports})"
    if closed_ports:
        return "; a program that listens on no port, such as a worker, needs netns=True"
    return ""
