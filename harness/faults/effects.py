"""The effects that cuts have on the two streams of a proxied connection.

Several cuts can overlap on a stream. The result depends only on the set of their effects, and never on the
order in which they were injected.
"""

from collections.abc import Mapping
from enum import StrEnum
from functools import cache
from itertools import takewhile
from typing import ClassVar

from msgspec import Struct

from cutheal.harness.faults.cut import Cut, CutKind


class Stream(StrEnum):
    """A direction of a connection, as Toxiproxy names it. Upstream carries requests, downstream responses."""

    UPSTREAM = "upstream"
    DOWNSTREAM = "downstream"


class EffectKind(StrEnum):
    """The kinds of effects. A toxic is named after its kind and its stream. A refusal has no stream."""

    REFUSED = "refused"
    LOST = "lost"
    HELD = "held"
    RESET = "reset"
    SLOW = "slow"
    RATE = "rate"
    SLOW_CLOSE = "slow_close"
    SLICE = "slice"
    CUT_AFTER = "cut_after"


class Effect(Struct, frozen=True):
    """One thing that a proxy does to a connection. `amounts` are those of the cut that causes it."""

    kind: EffectKind
    stream: Stream | None = None
    amounts: tuple[int, ...] = ()

    REFUSED: ClassVar[Effect]
    REQUESTS_LOST: ClassVar[Effect]
    REPLIES_LOST: ClassVar[Effect]

    def __str__(self) -> str:
        if self.stream is None:
            return str(self.kind)
        messages = "requests" if self.stream is Stream.UPSTREAM else "replies"
        amounts = f"({','.join(map(str, self.amounts))})" if self.amounts else ""
        return f"{messages} {_DISPLAY_NAMES.get(self.kind, self.kind)}{amounts}"


Effects = frozenset[Effect]
NO_EFFECTS: Effects = frozenset()

Effect.REFUSED = Effect(EffectKind.REFUSED)
Effect.REQUESTS_LOST = Effect(EffectKind.LOST, Stream.UPSTREAM)
Effect.REPLIES_LOST = Effect(EffectKind.LOST, Stream.DOWNSTREAM)

QUEUEING = frozenset({EffectKind.HELD, EffectKind.SLOW, EffectKind.RATE, EffectKind.SLICE})
"""Effects that buffer bytes. Toxiproxy 2.12 can hang if one is removed after its reader has gone away."""

DELAYING = frozenset({EffectKind.HELD, EffectKind.SLOW})
"""The buffering effects whose toxic is not removed at the heal. It is disabled and stays as an idle queue."""

PIECEWISE = frozenset({EffectKind.RATE, EffectKind.SLICE})
"""Effects that deliver bytes piece by piece, so that a connection can close in the middle of a delivery."""

_MASKING = (EffectKind.LOST, EffectKind.HELD, EffectKind.RESET)
"""Each of these masks the ones after it, and every other effect on the same stream."""

_DISPLAY_NAMES = {
    EffectKind.SLICE: "sliced",
    EffectKind.CUT_AFTER: "cut after",
    EffectKind.SLOW_CLOSE: "closed slowly",
    EffectKind.RATE: "at rate",
}

_EFFECT_BY_CUT_KIND: dict[CutKind, tuple[EffectKind, Stream | None]] = {
    CutKind.BLACKHOLE: (EffectKind.LOST, Stream.UPSTREAM),
    CutKind.HOLD: (EffectKind.HELD, Stream.UPSTREAM),
    CutKind.SLOW: (EffectKind.SLOW, Stream.UPSTREAM),
    CutKind.REFUSE: (EffectKind.REFUSED, None),
    CutKind.LOSE_REQUESTS: (EffectKind.LOST, Stream.UPSTREAM),
    CutKind.LOSE_REPLIES: (EffectKind.LOST, Stream.DOWNSTREAM),
    CutKind.RESET: (EffectKind.RESET, Stream.UPSTREAM),
    CutKind.RATE: (EffectKind.RATE, Stream.DOWNSTREAM),
    CutKind.SLOW_CLOSE: (EffectKind.SLOW_CLOSE, Stream.DOWNSTREAM),
    CutKind.SLICE: (EffectKind.SLICE, Stream.DOWNSTREAM),
    CutKind.CUT_AFTER: (EffectKind.CUT_AFTER, Stream.DOWNSTREAM),
}


def effect_of(cut: Cut) -> Effect:
    """Return the effect of a cut from source to target on a connection that source opens to target."""
    kind, stream = _EFFECT_BY_CUT_KIND[cut.kind]
    return Effect(kind, stream, cut.amounts)


@cache
def combine_effects(requested: Effects) -> Effects:
    """Combine the effects that overlapping cuts request on one link into those that the proxy applies.

    1. Effects of one kind on one stream do not add up. The strongest wins: the longest delay, the lowest
       rate, the smallest size.
    2. An effect that stops messages masks those that would only degrade them. A loss masks everything else
       on its stream, a hold everything but a loss, and a reset the rest.
    3. A refusal masks nothing, because a disabled proxy keeps its toxics for when it is enabled again.
    """
    strongest: dict[tuple[EffectKind, Stream | None], Effect] = {}
    for effect in requested:
        key = effect.kind, effect.stream
        strongest[key] = max(strongest.get(key, effect), effect, key=_strength)
    return frozenset(effect for effect in strongest.values() if not _is_masked(effect, strongest))


def on_stream(effects: Effects, stream: Stream) -> dict[EffectKind, Effect]:
    """Return the effects on one stream, by kind."""
    return {effect.kind: effect for effect in effects if effect.stream is stream}


def _strength(effect: Effect) -> tuple[int, ...]:
    """Return a sort key that is larger for the stronger of two effects of the same kind."""
    match effect.kind:
        case EffectKind.RATE | EffectKind.CUT_AFTER:
            return (-effect.amounts[0],)
        case EffectKind.SLICE:
            size_bytes, delay_us = effect.amounts
            return (-size_bytes, delay_us)
        case _:
            return effect.amounts


def _is_masked(effect: Effect, requested: Mapping[tuple[EffectKind, Stream | None], Effect]) -> bool:
    stronger_kinds = takewhile(lambda kind: kind is not effect.kind, _MASKING)
    return any((kind, effect.stream) in requested for kind in stronger_kinds)
