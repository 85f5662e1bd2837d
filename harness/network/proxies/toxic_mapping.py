"""Translates between the effects of cuts and Toxiproxy's toxics, in both directions.

A toxic counts as ours only if it is exactly what a cut would create.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cache

from cutheal.harness.faults.effects import DELAYING, NO_EFFECTS, Effect, EffectKind, Effects, Stream
from cutheal.harness.network.proxies.toxiproxy_api import Proxy, Toxic

HOLD_MS = 3_600_000
"""A hold is implemented as a latency of one hour, which is longer than any test."""

ONLY_REFUSED = frozenset({Effect.REFUSED})

ToxicNames = frozenset[str]


@dataclass(frozen=True, slots=True)
class _ToxicTemplate:
    """The toxic that implements an effect.

    Args:
        type: Toxiproxy's name of the toxic.
        amount_attributes: the attributes that take the effect's amounts, in order.
        fixed_attributes: the attributes whose values never vary.
    """

    type: str
    amount_attributes: tuple[str, ...] = ()
    fixed_attributes: Mapping[str, int] = field(default_factory=dict)


_TEMPLATES = {
    # A timeout of 0 drops every byte of its stream until the toxic is removed.
    EffectKind.LOST: _ToxicTemplate("timeout", fixed_attributes={"timeout": 0}),
    EffectKind.HELD: _ToxicTemplate("latency", fixed_attributes={"latency": HOLD_MS, "jitter": 0}),
    EffectKind.RESET: _ToxicTemplate("reset_peer", fixed_attributes={"timeout": 0}),
    EffectKind.SLOW: _ToxicTemplate("latency", ("latency", "jitter")),
    EffectKind.RATE: _ToxicTemplate("bandwidth", ("rate",)),
    EffectKind.SLOW_CLOSE: _ToxicTemplate("slow_close", ("delay",)),
    EffectKind.SLICE: _ToxicTemplate("slicer", ("average_size", "delay"), {"size_variation": 0}),
    EffectKind.CUT_AFTER: _ToxicTemplate("limit_data", ("bytes",)),
}


def toxic_name(kind: EffectKind, stream: Stream) -> str:
    """Return the name of our toxic for an effect. A stream has at most one toxic of each kind."""
    return f"cut_{kind}_{stream}"


_KIND_AND_STREAM_BY_NAME = {
    toxic_name(kind, stream): (kind, stream) for kind in _TEMPLATES for stream in Stream
}


@cache
def toxic_of(effect: Effect) -> Toxic:
    """Return the toxic that implements an effect."""
    assert effect.stream is not None, "a refusal is implemented by disabling the proxy"
    template = _TEMPLATES[effect.kind]
    amounts = dict(zip(template.amount_attributes, effect.amounts, strict=False))
    return Toxic(
        name=toxic_name(effect.kind, effect.stream),
        type=template.type,
        stream=effect.stream.value,
        attributes={**amounts, **template.fixed_attributes},
    )


@cache
def effect_of(toxic: Toxic) -> Effect | None:
    """Return the effect that a toxic implements, or None if the toxic is not one of ours."""
    if toxic.name not in _KIND_AND_STREAM_BY_NAME:
        return None
    kind, stream = _KIND_AND_STREAM_BY_NAME[toxic.name]
    amounts = []
    for attribute in _TEMPLATES[kind].amount_attributes:
        amount = toxic.attributes.get(attribute)
        if not isinstance(amount, int):
            return None
        amounts.append(amount)
    effect = Effect(kind, stream, tuple(amounts))
    return effect if toxic_of(effect) == toxic else None


def configured_effects(proxy: Proxy) -> Effects:
    """Return the effects that a proxy has, according to the backend."""
    if not proxy.toxics:  # the common case
        return NO_EFFECTS if proxy.enabled else ONLY_REFUSED
    effects = frozenset(effect for toxic in proxy.toxics if (effect := effect_of(toxic)) is not None)
    return effects if proxy.enabled else effects | ONLY_REFUSED


def parked(delay: Effect) -> Toxic:
    """Return the toxic of a delay that has ended. It stays on the proxy, with a toxicity of 0.

    Setting the latency to 0 would be unsafe: Toxiproxy 2.12 applies the new value before it notifies the
    connection, and hangs if it discovers in between that the receiver has gone.
    """
    return replace(toxic_of(delay), toxicity=0.0)


def is_parked(toxic: Toxic) -> bool:
    """Return whether a toxic is left over from one of our delays that has ended."""
    if toxic.toxicity != 0:
        return False
    effect = effect_of(replace(toxic, toxicity=1.0))
    return effect is not None and effect.kind in DELAYING


def parked_toxic_names(proxy: Proxy) -> ToxicNames:
    """Return the names of the parked toxics of a proxy."""
    return frozenset(toxic.name for toxic in proxy.toxics if is_parked(toxic))
