"""An independent reference implementation of the rules by which overlapping cuts compose."""

from collections.abc import Iterable

from cutheal import Cut
from cutheal.harness.faults.active import ActiveFault
from cutheal.harness.faults.effects import Effect, EffectKind, Stream
from cutheal.harness.faults.node_links import Link

SOME_CUTS = [
    Cut.BLACKHOLE,
    Cut.HOLD,
    Cut.slow(100),
    Cut.slow(200, 50),
    Cut.REFUSE,
    Cut.LOSE_REQUESTS,
    Cut.LOSE_REPLIES,
    Cut.RESET,
    Cut.rate(10),
    Cut.rate(20),
    Cut.slow_close(5),
    Cut.slice(100, 7),
    Cut.slice(10),
    Cut.cut_after(1000),
    Cut.cut_after(10),
]


def expected_effects(faults: Iterable[ActiveFault], link: Link) -> set[Effect]:
    """Return the effects that these faults should leave active on a link, by the documented rules."""
    wanted = {effect for fault in faults for name, effect in fault.effects if name == link.name}
    active = {effect for effect in wanted if effect.kind is EffectKind.REFUSED}
    for stream in Stream:
        on_stream = {effect for effect in wanted if effect.stream is stream}
        swallowing = [
            kind
            for kind in (EffectKind.LOST, EffectKind.HELD, EffectKind.RESET)
            if Effect(kind, stream) in on_stream
        ]
        if swallowing:
            active.add(Effect(swallowing[0], stream))
            continue
        for kind, strongest in (
            (EffectKind.SLOW, max),
            (EffectKind.RATE, min),
            (EffectKind.SLOW_CLOSE, max),
            (EffectKind.CUT_AFTER, min),
        ):
            amounts = [effect.amounts for effect in on_stream if effect.kind is kind]
            active |= {Effect(kind, stream, strongest(amounts))} if amounts else set()
        slices = [effect.amounts for effect in on_stream if effect.kind is EffectKind.SLICE]
        smallest = min((size for size, _ in slices), default=0)
        active |= (
            {Effect(EffectKind.SLICE, stream, max(pair for pair in slices if pair[0] == smallest))}
            if slices
            else set()
        )
    return active
