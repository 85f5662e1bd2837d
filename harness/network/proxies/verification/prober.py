"""Observes what each link does, by probing it over a new connection and over an existing one.

After a verification, every connection is in one of three states: idle and kept for the next verification,
carrying an unanswered probe and left open for as long as the cut lasts, or closed.
"""

from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from itertools import count
from socket import socket
from uuid import uuid4

from msgspec import Struct

from cutheal.harness.faults.effects import Effects
from cutheal.harness.faults.ledger import Wanted
from cutheal.harness.faults.node_links import Link
from cutheal.harness.http.wire import is_idle
from cutheal.harness.machine.waits.waiting import WaitTimeout, wait_for
from cutheal.harness.network.proxies.verification.expectations import (
    OBSERVABLE_DELAY_MAX_MS,
    blocks_replies,
    expected_trips,
    keeps_connections,
)
from cutheal.harness.network.proxies.verification.matrix import Reading, RoundTrip, StepOutcome
from cutheal.harness.network.proxies.verification.probe import (
    Probe,
    Timing,
    can_keep_connection,
    reading_of_probes,
)
from cutheal.harness.network.proxies.verification.probe_rounds import (
    PROBE_TIMEOUT_S,
    ProbeExchange,
    await_outcomes,
    run_round,
)
from cutheal.harness.network.proxies.verification.targets import (
    CONTROL_TIMEOUT_S,
    TargetNotAnswering,
    Targets,
    open_probe_connection,
)

DELAY_MAX_S = OBSERVABLE_DELAY_MAX_MS / 1000

SILENT_PROBES_MAX = 4
"""The number of unanswered probes that stay open per link. Each one also occupies a socket of the target."""

RETRIES = 3
"""How often an inconclusive probe is repeated."""


class LinkCheck(Struct, frozen=True):
    """A link and the effects that it should have."""

    link: Link
    effects: Effects
    needs_new_connection: bool = True


class Prober:
    """Probes the links of one cluster, and owns the connections that stay open between verifications."""

    def __init__(self, targets: Targets) -> None:
        self._targets = targets
        self._idle_connections: dict[str, socket] = {}
        """One idle connection per link, which serves as its existing connection in the next verification."""
        self._silent_probes: dict[str, list[Probe]] = {}
        """The unanswered probes of each link. They stay open to detect a cut that leaks later."""
        self._never_probed: set[str] = set()
        """The links that `assume_working` has exempted from probing so far."""
        self._prefix = uuid4().hex[:8]
        self._numbers = count(1)

    def assume_working(self, links: Iterable[Link]) -> None:
        """Accept these links without a probe, because a real request was just answered over each."""
        for link in links:
            self._targets.starting.discard(link.upstream)
            if link.name not in self._idle_connections:
                self._never_probed.add(link.name)

    def links_keeping_connections(self, links: Collection[Link], wanted: Wanted) -> list[Link]:
        """Return the links that can be probed and whose existing connections should stay open."""
        return [
            link for link in self._targets.responsive_links(links) if keeps_connections(wanted[link.name])
        ]

    def prepare_for_cut(self, changed: Collection[Link], before: Wanted, wanted: Wanted) -> None:
        """Open a connection over each of these links, so that the cut's effect on it can be observed.

        The link is probed first if it never was, because a cut could treat a half-established connection as a
        new one. A target that takes no probes must at least accept connections, or the backend would block.

        No connection is opened if it could carry no probe and would survive the cut. It would show nothing,
        and if the server sends unsolicited data, Toxiproxy waits for that to be read before changing a toxic.
        """
        links = self.links_keeping_connections(changed, before)
        self._targets.require_accepting(links)
        new = [LinkCheck(link, before[link.name]) for link in links if link.name in self._never_probed]
        self.read(new, PROBE_TIMEOUT_S)
        for link in links:
            idle = self._idle_connections.get(link.name)
            protocol = self._targets.protocol_of(link)
            if keeps_connections(wanted[link.name]) and not protocol.sends_request:
                continue
            if idle is None or not is_idle(idle) or not protocol.is_reusable:
                self._close_idle_connection(link.name)
                # An unexpected refusal is not an error here. It shows in the link's reading.
                with suppress(ConnectionRefusedError):
                    self._idle_connections[link.name] = open_probe_connection(link.listen)

    def await_held_probes(self, links: Collection[Link], wanted: Wanted) -> list[str]:
        """Wait for the replies to probes that a hold has just released. Return the links that got none.

        If a target closes idle connections, a close counts as its reply.
        """
        responsive = [link.name for link in self._targets.responsive_links(links)]
        unblocked = [name for name in responsive if not blocks_replies(wanted[name])]
        held = [
            probe for name in unblocked for probe in self._silent_probes.get(name, ()) if probe.is_unanswered
        ]
        await_outcomes([probe.exchange for probe in held], PROBE_TIMEOUT_S)
        return list(dict.fromkeys(probe.link.name for probe in held if not _was_delivered(probe)))

    def forget(self, names: Iterable[str]) -> None:
        """Close our connections over these links, whose effects have changed."""
        for name in names:
            for probe in self._silent_probes.pop(name, ()):
                probe.exchange.close()
            self._close_idle_connection(name)

    def probe_links(
        self, links: Collection[Link], wanted: Wanted, changed: Collection[str], timeout_s: float
    ) -> dict[str, Reading]:
        """Probe the links whose targets can respond. Those in `changed` always get a new connection."""
        responsive = self._targets.responsive_links(links)
        self._never_probed.difference_update(link.name for link in responsive)
        checks = [
            LinkCheck(link, wanted[link.name], needs_new_connection=link.name in changed)
            for link in responsive
        ]
        try:
            return self.read(checks, timeout_s)
        except TargetNotAnswering:
            still_responsive = self._targets.responsive_links(responsive)
            if still_responsive == responsive:
                raise
            # A port that is allowed to close has just done so.
            checks = [check for check in checks if check.link in still_responsive]
            return self.read(checks, timeout_s)

    def read(self, checks: Sequence[LinkCheck], timeout_s: float) -> dict[str, Reading]:
        """Probe links concurrently, and return their readings by name.

        Raises:
            TargetNotAnswering: a target does not respond to a control probe either.
        """
        self._targets.await_started({check.link.upstream for check in checks})
        old = self._poll_silent_probes(checks)
        new = [probe for check in checks for probe in self._plan_probes(check)]
        try:
            self._run(new, timeout_s)
            self._probe_unclosed(new, timeout_s)
            for _ in range(RETRIES):
                inconclusive = [probe for probe in new if probe.is_inconclusive]
                inconclusive += self._misled_by_greeting(new)
                if not inconclusive:
                    break
                new = self._retry(new, inconclusive, timeout_s)
            self._learn_arrivals([*old, *new])
        except BaseException:
            for probe in new:
                probe.exchange.close()
            raise
        for probe in (*old, *new):
            probe.evaluate()
        for probe in new:
            self._keep_or_close(probe)
        return self._readings(checks, [*old, *new])

    def close(self) -> None:
        """Close every connection."""
        self.forget({*self._silent_probes, *self._idle_connections})

    def _plan_probes(self, check: LinkCheck) -> list[Probe]:
        """Return the probes to send over a link. An unchanged link with an open silent probe needs none."""
        link = check.link
        new, existing = expected_trips(check.effects, self._targets.protocol_of(link).evidence)
        idle = self._idle_connections.pop(link.name, None)
        if idle is None and not check.needs_new_connection and self._silent_probes.get(link.name):
            return []
        if idle is not None and not is_idle(idle) and existing.connect is not StepOutcome.CLOSED:
            idle.close()
            idle = None
        probes = []
        if idle is not None:
            probes.append(self._new_probe(check, existing, idle))
        if check.needs_new_connection or idle is None:
            probes.append(self._new_probe(check, new, None))
        return probes

    def _new_probe(self, check: LinkCheck, expected: RoundTrip, sock: socket | None) -> Probe:
        link = check.link
        protocol = self._targets.protocol_of(link)
        probe_id = protocol.make_id(f"{self._prefix}-{next(self._numbers)}")
        # A connection that the cut should close needs no request.
        request = b"" if expected.connect is StepOutcome.CLOSED else protocol.request(probe_id)
        exchange = ProbeExchange(address=link.listen, request=request, protocol=protocol, sock=sock)
        return Probe(link, check.effects, probe_id, expected, exchange, existing=sock is not None)

    def _run(self, probes: Sequence[Probe], timeout_s: float) -> None:
        """Run one round, with a control probe for each target that no working link leads to.

        A probe over a working link proves as much as a control probe. Sending both would only slow down the
        replies, and so lengthen the silence window. A delayed probe cannot show how busy the machine is.
        """
        if not probes:
            return
        on_working_links = [probe for probe in probes if probe.expected.reply is StepOutcome.OK]
        reached = {probe.link.upstream for probe in on_working_links if not probe.expects_delay}
        controls = self._targets.control_exchanges({probe.link.upstream for probe in probes} - reached)
        exchanges = {
            timing: [probe.exchange for probe in probes if probe.timing is timing] for timing in Timing
        }
        prompt = [*controls.values(), *exchanges[Timing.PROMPT]]
        delayed = exchanges[Timing.DELAYED]
        if delayed:
            timeout_s += 2 * DELAY_MAX_S  # both directions may be slow
        baseline_s = run_round(prompt, exchanges[Timing.SILENT], timeout_s, delayed)
        for probe in probes:
            probe.baseline_s = baseline_s
        self._targets.require_replies(controls)
        # If a working link got no reply, find out whether the link or the target is at fault.
        self._targets.probe_directly(
            {probe.link.upstream for probe in on_working_links if not probe.exchange.succeeded}
        )
        for probe in probes:
            _check_reply(probe)

    def _probe_unclosed(self, probes: Iterable[Probe], timeout_s: float) -> None:
        """Send a request over each connection that should have been closed but is still open."""
        unclosed = []
        for probe in probes:
            protocol = probe.exchange.protocol
            should_be_closed = probe.expected.connect is StepOutcome.CLOSED
            if should_be_closed and protocol.sends_request and probe.is_unanswered:
                probe.exchange.request = protocol.request(probe.probe_id)
                unclosed.append(probe.exchange)
        run_round(unclosed, (), timeout_s)

    def _misled_by_greeting(self, probes: Sequence[Probe]) -> list[Probe]:
        """Return the probes whose unexpected reply turns out to be the server's greeting."""
        answered = [probe for probe in probes if probe.has_unexpected_reply]
        if not answered:
            return []
        received_bytes = max(len(probe.exchange.received) for probe in answered)
        return answered if self._targets.is_greeting(answered[0].link, received_bytes) else []

    def _retry(
        self, probes: Sequence[Probe], inconclusive: Collection[Probe], timeout_s: float
    ) -> list[Probe]:
        """Drop inconclusive probes, and repeat them over new connections where a link has no other."""
        for probe in inconclusive:
            probe.exchange.close()
        rest = [probe for probe in probes if probe not in inconclusive]
        covered = {probe.link.name for probe in rest}
        to_repeat = {probe.link.name: probe for probe in inconclusive if probe.link.name not in covered}
        retries = [
            self._new_probe(LinkCheck(probe.link, probe.effects), probe.expected, None)
            for probe in to_repeat.values()
        ]
        self._run(retries, timeout_s)
        return [*rest, *retries]

    def _learn_arrivals(self, probes: Sequence[Probe]) -> None:
        """Ask the targets which probes they have received and when, where the replies do not show it."""
        unknown = [probe for probe in probes if probe.needs_arrival_query]
        if unknown and self._query_arrivals(unknown):
            timeout_s = CONTROL_TIMEOUT_S
            if any(probe.expected.request is StepOutcome.LATE for probe in unknown):
                timeout_s += DELAY_MAX_S
            # A request that never arrives is not an error here. It shows in the link's reading.
            with suppress(WaitTimeout):
                wait_for("requests to arrive", lambda: self._query_arrivals(unknown) == 0, bool, timeout_s)

    def _query_arrivals(self, probes: Sequence[Probe]) -> int:
        """Update `arrived_at` from the targets, and return the number of probes that are overdue."""
        ids_by_address: dict[str, list[str]] = {}
        for probe in probes:
            ids_by_address.setdefault(probe.link.probe_report_address, []).append(probe.probe_id)
        arrival_times = self._targets.arrival_times(ids_by_address)
        for probe in probes:
            probe.arrived_at = arrival_times.get(probe.probe_id, probe.arrived_at)
        return sum(probe.is_overdue for probe in probes)

    def _poll_silent_probes(self, checks: Iterable[LinkCheck]) -> list[Probe]:
        """Read what has arrived for earlier silent probes. Return those that still matter."""
        found = []
        for check in checks:
            probes = self._silent_probes.get(check.link.name, [])
            for probe in probes:
                probe.exchange.poll()
            ended = [probe for probe in probes if not (probe.is_unanswered or probe.is_late)]
            ended += self._misled_by_greeting(probes)  # a greeting may arrive after the silence window
            for probe in ended:
                probe.exchange.close()
            still_open = [probe for probe in probes if probe not in ended]
            self._silent_probes[check.link.name] = still_open
            found += still_open
        return found

    def _keep_or_close(self, probe: Probe) -> None:
        name = probe.link.name
        if probe.is_unanswered and probe.expected.reply is StepOutcome.SILENT:
            probe.was_silent = True
            probes = self._silent_probes.setdefault(name, [])
            probes.append(probe)
            if len(probes) > SILENT_PROBES_MAX:
                probes.pop(0).exchange.close()
        elif can_keep_connection(probe) and name not in self._idle_connections and probe.exchange.sock:
            self._idle_connections[name] = probe.exchange.sock
        else:
            probe.exchange.close()

    def _close_idle_connection(self, name: str) -> None:
        idle = self._idle_connections.pop(name, None)
        if idle is not None:
            idle.close()

    def _readings(self, checks: Sequence[LinkCheck], probes: Iterable[Probe]) -> dict[str, Reading]:
        by_link: dict[str, list[Probe]] = {check.link.name: [] for check in checks}
        effects = {check.link.name: check.effects for check in checks}
        for probe in probes:
            # A probe that was sent under different effects counts only if it has leaked through.
            if probe.effects == effects[probe.link.name] or probe.trip != probe.expected:
                by_link[probe.link.name].append(probe)
        evidence = {check.link.name: self._targets.protocol_of(check.link).evidence for check in checks}
        return {name: reading_of_probes(found, evidence[name]) for name, found in by_link.items()}


def _was_delivered(probe: Probe) -> bool:
    outcome = probe.exchange.outcome
    return outcome is StepOutcome.OK or (outcome is not None and probe.exchange.protocol.closes_when_idle)


def _check_reply(probe: Probe) -> None:
    """Raise if a reply does not belong to its probe, because then another server has answered."""
    exchange = probe.exchange
    has_reply = exchange.outcome is StepOutcome.OK
    if has_reply and not exchange.protocol.is_reply_to(bytes(exchange.received), probe.probe_id):
        raise TargetNotAnswering(
            f"{probe.link.target} over {probe.link.name}: expected 200 and the ID of the probe, "
            f"got {exchange.status_line!r}"
        )
