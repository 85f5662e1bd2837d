"""One probe over a link, and the rules that turn its raw outcome into a trip.

A step counts as late only if the probe's own timestamps show the injected delay, and an undelayed trip in the
same round was faster than that delay. Otherwise the step is reported as configured, not probed.
"""

from dataclasses import dataclass, field
from enum import Enum, auto

from cutheal.harness.faults.effects import Effects, Stream
from cutheal.harness.faults.node_links import Link
from cutheal.harness.network.proxies.verification.expectations import min_delay_s
from cutheal.harness.network.proxies.verification.matrix import (
    DELIVERED,
    Evidence,
    Reading,
    RoundTrip,
    StepOutcome,
)
from cutheal.harness.network.proxies.verification.probe_rounds import ProbeExchange

TIMER_TOLERANCE_S = 0.001
"""How early the proxy backend's timer may fire, measured with our clock."""


class Timing(Enum):
    """What a probe waits for."""

    PROMPT = auto()
    """A reply, a refusal or a close, without delay."""
    DELAYED = auto()
    """The same, after an injected delay."""
    SILENT = auto()
    """Nothing within the silence window. A connection that should be closed may still end later."""


@dataclass(slots=True, eq=False)
class Probe:
    """One probe, from its creation until its connection is closed or reused.

    Args:
        link: the link that it crosses.
        effects: the wanted effects of the link when the probe was sent.
        probe_id: identifies it at the target.
        expected: the trip that it should make.
        exchange: its request and reply.
        existing: whether its connection was already open.
        arrived_at: when the target received it, on CLOCK_MONOTONIC, if that is known.
        was_silent: whether it has outlasted a silence window.
        baseline_s: the duration of the slowest undelayed trip in the same round.
    """

    link: Link
    effects: Effects
    probe_id: str
    expected: RoundTrip
    exchange: ProbeExchange
    existing: bool
    arrived_at: float | None = None
    was_silent: bool = False
    baseline_s: float = 0.0
    expects_delay: bool = field(init=False)
    timing: Timing = field(init=False)
    trip: RoundTrip = field(init=False)

    def __post_init__(self) -> None:
        self.expects_delay = StepOutcome.LATE in self.expected.steps
        expects_close = (
            self.expected.connect is StepOutcome.CLOSED and not self.exchange.protocol.sends_request
        )
        expects_no_reply = self.expected.reply in (StepOutcome.SILENT, StepOutcome.NOT_PROBED)
        if (expects_no_reply or not self.exchange.request) and not expects_close:
            self.timing = Timing.SILENT
        else:
            self.timing = Timing.DELAYED if self.expects_delay else Timing.PROMPT

    @property
    def is_unanswered(self) -> bool:
        """Whether the probe is connected and has received nothing."""
        return self.exchange.connect is StepOutcome.OK and self.exchange.outcome is None

    @property
    def is_late(self) -> bool:
        """Whether a reply arrived after the probe had been counted as silent."""
        return self.was_silent and self.exchange.outcome is StepOutcome.OK

    @property
    def is_overdue(self) -> bool:
        """Whether the probe should have reached the target but is not known to have."""
        if self._closed_during_delay:
            return False
        return self.expected.request in (StepOutcome.OK, StepOutcome.LATE) and self.arrived_at is None

    @property
    def needs_arrival_query(self) -> bool:
        """Whether asking the target about this probe could reveal more than its reply does."""
        if not self.exchange.request or not self.exchange.protocol.reports_arrivals:
            return False
        if self.arrived_at is not None or self._closed_during_delay:
            return False
        may_be_truncated = (
            self.expected.reply is StepOutcome.NOT_PROBED and self.exchange.outcome is not StepOutcome.OK
        )
        return self.is_unanswered or self.expects_delay or may_be_truncated

    @property
    def is_inconclusive(self) -> bool:
        """Whether the probe must be repeated, because of an idle timeout or a busy machine."""
        return self._hit_idle_timeout or self._is_delay_hidden

    @property
    def has_unexpected_reply(self) -> bool:
        """Whether data came back although the link should let none through."""
        allowing_reply = (StepOutcome.OK, StepOutcome.LATE, StepOutcome.NOT_PROBED)
        return self.exchange.outcome is StepOutcome.OK and self.expected.reply not in allowing_reply

    def evaluate(self) -> None:
        """Set `trip` from what has been observed so far."""
        self.trip = self._observed_trip()

    @property
    def _is_delay_hidden(self) -> bool:
        """Whether undelayed trips in the same round took as long as the injected delay."""
        if not self.expects_delay or self._closed_during_delay:
            return False
        delays_s = [min_delay_s(self.effects, stream) for stream in Stream]
        return min(delay_s for delay_s in delays_s if delay_s) <= self.baseline_s

    @property
    def _closed_during_delay(self) -> bool:
        """Whether the target closed the idle connection before the delayed request reached it."""
        return self.expects_delay and self.exchange.protocol.closes_when_idle and self._is_closed

    @property
    def _hit_idle_timeout(self) -> bool:
        """Whether the target probably closed the connection as idle just when the probe used it."""
        closes_when_idle = self.exchange.protocol.closes_when_idle
        if self.expected.reply is StepOutcome.SILENT:
            # On a stalled machine, the silence window can outlast the target's idle timeout.
            return closes_when_idle and self._is_closed
        may_idle = self.existing or closes_when_idle
        expects_reply = self.expected.reply in (StepOutcome.OK, StepOutcome.LATE)
        return may_idle and expects_reply and self._is_closed and not self._closed_during_delay

    def _observed_trip(self) -> RoundTrip:
        connect = self.exchange.connect or StepOutcome.SILENT
        if connect is not StepOutcome.OK:
            return RoundTrip(connect, connect, connect)
        if self.expected.connect is StepOutcome.CLOSED and self._is_closed:
            return self.expected
        if self._closed_during_delay:
            return RoundTrip(connect, StepOutcome.NOT_PROBED, StepOutcome.NOT_PROBED)
        trip = RoundTrip(connect, self._request_outcome, self._reply_outcome)
        return trip.masked_by(self._observable_expectation)

    @property
    def _is_closed(self) -> bool:
        return self.exchange.outcome in (StepOutcome.CLOSED, StepOutcome.RESET)

    @property
    def _request_outcome(self) -> StepOutcome:
        if self.arrived_at is not None:
            took_s = self.arrived_at - self.exchange.sent_at
            return StepOutcome.LATE if self._was_delayed(took_s, Stream.UPSTREAM) else StepOutcome.OK
        return self.exchange.outcome or StepOutcome.SILENT

    @property
    def _reply_outcome(self) -> StepOutcome:
        if self.exchange.outcome is not StepOutcome.OK:
            return self.exchange.outcome or StepOutcome.SILENT
        if not self.exchange.protocol.reports_arrivals:
            is_late = self._was_delayed(self.exchange.ended_at - self.exchange.sent_at, *Stream)
        else:
            took_s = self.exchange.ended_at - (self.arrived_at or self.exchange.ended_at)
            is_late = self._was_delayed(took_s, Stream.DOWNSTREAM)
        return StepOutcome.LATE if self.was_silent or is_late else StepOutcome.OK

    @property
    def _observable_expectation(self) -> RoundTrip:
        """The expected trip, with delays that could not be measured marked as NOT_PROBED."""
        if not self._is_delay_hidden:
            return self.expected
        steps = (StepOutcome.NOT_PROBED if step is StepOutcome.LATE else step for step in self.expected.steps)
        return RoundTrip(*steps)

    def _was_delayed(self, took_s: float, *streams: Stream) -> bool:
        """Return whether a duration covers the injected delays on these streams."""
        delays_s = [delay_s for stream in streams if (delay_s := min_delay_s(self.effects, stream))]
        return bool(delays_s) and took_s >= sum(delays_s) - TIMER_TOLERANCE_S


def reading_of_probes(probes: list[Probe], evidence: Evidence) -> Reading:
    """Combine the evaluated probes of one link into its reading."""
    new = _representative_trip([probe for probe in probes if not probe.existing])
    existing = _representative_trip([probe for probe in probes if probe.existing])
    # A new connection that is kept serves as the existing one from now on.
    if existing is None and new is not None and any(can_keep_connection(probe) for probe in probes):
        existing = new
    return Reading(new=new, existing=existing, evidence=evidence)


def can_keep_connection(probe: Probe) -> bool:
    """Return whether a probe's connection can be the existing one in a later verification."""
    exchange = probe.exchange
    is_reusable = exchange.sock is not None and exchange.protocol.is_reusable
    return is_reusable and probe.trip == probe.expected == DELIVERED


def _representative_trip(probes: list[Probe]) -> RoundTrip | None:
    """Return the trip of the newest probe, unless an older one has leaked through late."""
    late = [probe for probe in probes if probe.is_late]
    trips = [probe.trip for probe in (late or probes)]
    return trips[-1] if trips else None
