"""Predicts what probes should observe on a link, given its effects and the kind of evidence available.

A *trip* is the outcome of one probe in three steps: connect, request and reply. A *reading* is the trips over
a new and an existing connection. A step that no probe can observe is `NOT_PROBED`: only the proxy backend's
own state vouches for it.
"""

from functools import cache

from cutheal.harness.faults.effects import Effect, EffectKind, Effects, Stream, on_stream
from cutheal.harness.network.proxies.verification.matrix import Evidence, Reading, RoundTrip, StepOutcome

OBSERVABLE_DELAY_MIN_MS = 20
"""A shorter delay cannot be distinguished from a busy machine."""

OBSERVABLE_DELAY_MAX_MS = 2_000
"""Verification does not wait for a longer delay."""

_UNOBSERVABLE = {EffectKind.RATE, EffectKind.SLOW_CLOSE, EffectKind.SLICE, EffectKind.CUT_AFTER}
"""A probe's reply is too short to show these effects, or they can delay it for any length of time."""


@cache
def expected_trips(effects: Effects, evidence: Evidence = Evidence.PROBE) -> tuple[RoundTrip, RoundTrip]:
    """Return the expected trips over a new connection and over an existing one."""
    if Effect.REFUSED in effects:
        return _all_steps(StepOutcome.REFUSED), _all_steps(StepOutcome.CLOSED)
    upstream = on_stream(effects, Stream.UPSTREAM)
    request = _expected_step(upstream)
    if EffectKind.SLOW in upstream and not _is_short_enough(upstream[EffectKind.SLOW]):
        reply = StepOutcome.NOT_PROBED
    elif request in (StepOutcome.SILENT, StepOutcome.RESET):
        reply = request  # a request that never arrives gets no reply either
    else:
        reply = _expected_step(on_stream(effects, Stream.DOWNSTREAM))
    new = _observable_trip(request, reply, evidence)
    existing = _all_steps(StepOutcome.CLOSED) if EffectKind.RESET in upstream else new
    return new, existing


@cache
def expected_reading(effects: Effects, evidence: Evidence = Evidence.PROBE) -> Reading:
    """Return the reading that a link with these effects should give."""
    new, existing = expected_trips(effects, evidence)
    return Reading(
        new=new, existing=existing, evidence=evidence, configured=configured_trip(effects, evidence)
    )


def configured_trip(effects: Effects, evidence: Evidence) -> RoundTrip | None:
    """Return what messages would meet on a cut link that is checked only by connecting. Otherwise None."""
    if not effects or evidence is not Evidence.CONNECT:
        return None
    observable, _ = expected_trips(effects, evidence)
    if observable.request is not StepOutcome.NOT_PROBED:
        return None
    configured, _ = expected_trips(effects)
    return configured


def keeps_connections(effects: Effects) -> bool:
    """Return whether an existing connection should stay open under these effects."""
    _, existing = expected_trips(effects)
    return existing.connect is StepOutcome.OK


def blocks_replies(effects: Effects) -> bool:
    """Return whether no reply is expected, or none soon enough to wait for."""
    new, _ = expected_trips(effects)
    return new.reply not in (StepOutcome.OK, StepOutcome.LATE)


@cache
def min_delay_s(effects: Effects, stream: Stream) -> float | None:
    """Return the shortest possible delay of a message on a stream, or None if the stream is not slow."""
    slow = on_stream(effects, stream).get(EffectKind.SLOW)
    if slow is None:
        return None
    delay_ms, jitter_ms = slow.amounts
    return (delay_ms - jitter_ms) / 1000


def _expected_step(stream_effects: dict[EffectKind, Effect]) -> StepOutcome:
    if EffectKind.LOST in stream_effects or EffectKind.HELD in stream_effects:
        return StepOutcome.SILENT
    if EffectKind.RESET in stream_effects:
        return StepOutcome.RESET
    if stream_effects.keys() & _UNOBSERVABLE:
        return StepOutcome.NOT_PROBED
    if EffectKind.SLOW in stream_effects:
        slow = stream_effects[EffectKind.SLOW]
        delay_ms, jitter_ms = slow.amounts
        is_observable = _is_short_enough(slow) and delay_ms - jitter_ms >= OBSERVABLE_DELAY_MIN_MS
        return StepOutcome.LATE if is_observable else StepOutcome.NOT_PROBED
    return StepOutcome.OK


def _observable_trip(request: StepOutcome, reply: StepOutcome, evidence: Evidence) -> RoundTrip:
    """Reduce a trip to the part that this kind of evidence can show."""
    if evidence is Evidence.CONNECT:
        return RoundTrip(StepOutcome.OK, StepOutcome.NOT_PROBED, StepOutcome.NOT_PROBED)
    is_unambiguous = request is reply and reply in (StepOutcome.OK, StepOutcome.RESET)
    if evidence is Evidence.ANSWER and not is_unambiguous:
        # The reply alone does not show which direction is affected, only the stronger of the two effects.
        by_strength = (StepOutcome.SILENT, StepOutcome.NOT_PROBED, StepOutcome.LATE)
        strongest = next(outcome for outcome in by_strength if outcome in (request, reply))
        return RoundTrip(StepOutcome.OK, StepOutcome.NOT_PROBED, strongest)
    return RoundTrip(StepOutcome.OK, request, reply)


def _is_short_enough(slow: Effect) -> bool:
    """Return whether every verification can afford to wait for this delay plus its jitter."""
    return sum(slow.amounts) <= OBSERVABLE_DELAY_MAX_MS


def _all_steps(outcome: StepOutcome) -> RoundTrip:
    return RoundTrip(outcome, outcome, outcome)
