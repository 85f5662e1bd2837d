"""Turns the arguments of `cut`, `respond` and `flap` into a rule for the proxy, or refuses them."""

import math
import re
from collections.abc import Mapping

from cutheal.harness.faults.cut import PACKET_KINDS, Cut, CutKind
from cutheal.harness.faults.effects import NO_EFFECTS, Effect, EffectKind, Effects, Stream, effect_of
from cutheal.harness.faults.selector import Direction, Selector
from cutheal.harness.link.proxy.active_rule import DROPPING_KINDS
from cutheal.harness.link.proxy.commands import Flapping, LinkRule
from cutheal.harness.network.protocols.http1 import encode_response

__tracebackhide__ = True  # a wrong argument is shown at the test's own line

EVERY_REQUEST = Selector(times=None)

RESPONSE_BYTES_MAX = 16 * 1024
"""A response must fit into an empty socket buffer, because the proxy sends it with one call."""

FLAP_MIN_S = 0.01

_STREAMS = {
    "requests": (Stream.UPSTREAM,),
    "replies": (Stream.DOWNSTREAM,),
    "both": (Stream.UPSTREAM, Stream.DOWNSTREAM),
}
_DIRECTED_KINDS = (
    CutKind.SLOW,
    CutKind.HOLD,
    CutKind.RATE,
    CutKind.SLICE,
    CutKind.CUT_AFTER,
    CutKind.SLOW_CLOSE,
)
_LOSING_KINDS = (CutKind.LOSE_REQUESTS, CutKind.LOSE_REPLIES)
_HEADER_NAME = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")


def default_direction(cut: Cut, selector: Selector | None) -> Direction | None:
    """Return the direction of a cut that names none: for single requests, their replies."""
    return "replies" if selector is not None and cut.kind in _DIRECTED_KINDS else None


def cut_rule(cut: Cut, selector: Selector | None, direction: Direction | None, *, reset: bool) -> LinkRule:
    """Return the rule for `ServerLink.cut`."""
    if reset and cut.kind not in _LOSING_KINDS:
        raise ValueError(f"reset=True applies to lose_requests and lose_replies, not to {cut}")
    if selector is not None and cut.kind in {*DROPPING_KINDS, CutKind.REFUSE}:
        raise ValueError(
            f"{cut} acts on whole connections and cannot select requests; use lose_requests, lose_replies or "
            "reset with matching=, times= and after="
        )
    effects = _effects(cut, direction)
    if reset:
        effects = frozenset(Effect(EffectKind.RESET, effect.stream) for effect in effects)
        # Wait for a request, so that the greeting of a server that speaks first is not taken for a reply.
        selector = selector or EVERY_REQUEST
    return LinkRule(cut=cut, effects=effects, selector=selector)


def response_rule(
    status: int, headers: Mapping[str, object], body: str | bytes, selector: Selector | None
) -> LinkRule:
    """Return the rule for `ServerLink.respond`."""
    if status not in range(200, 600):
        raise ValueError(f"status: expected an HTTP status code from 200 to 599, got {status!r}")
    for name, value in headers.items():
        if not _HEADER_NAME.fullmatch(name) or not str(value).isprintable():
            raise ValueError(f"headers: {name!r} has a name or a value that HTTP does not allow")
    response = encode_response(status, headers, body.encode() if isinstance(body, str) else body)
    if len(response) > RESPONSE_BYTES_MAX:
        raise ValueError(
            f"body: the response may have {RESPONSE_BYTES_MAX:,} bytes, but has {len(response):,}"
        )
    return LinkRule(
        cut=Cut.LOSE_REQUESTS, effects=NO_EFFECTS, selector=selector or EVERY_REQUEST, response=response
    )


def flap_rule(cut: Cut, down_s: float, up_s: float) -> LinkRule:
    """Return the rule for `ServerLink.flap`."""
    for name, seconds in (("down_s", down_s), ("up_s", up_s)):
        if not FLAP_MIN_S <= seconds < math.inf:
            raise ValueError(f"{name}: expected at least {FLAP_MIN_S} seconds, got {seconds!r}")
    return LinkRule(cut=cut, effects=_effects(cut, None), flapping=Flapping(down_s, up_s))


def _effects(cut: Cut, direction: Direction | None) -> Effects:
    if cut.kind in PACKET_KINDS:
        raise ValueError(
            f"{cut} needs namespace mode (netns=True); on a link, use slow, lose_requests or lose_replies"
        )
    if cut.port is not None:
        raise ValueError(f"{cut}: a link leads to a single port, so its cuts take no port")
    if direction is not None and direction not in _STREAMS:
        raise ValueError(f"direction: expected 'requests', 'replies' or 'both', got {direction!r}")
    if direction is not None and cut.kind not in _DIRECTED_KINDS:
        raise ValueError(f"direction= applies to {', '.join(_DIRECTED_KINDS)}, not to {cut}")
    if cut.kind in DROPPING_KINDS:
        return NO_EFFECTS
    effect = effect_of(cut)
    if direction is None and cut.kind is CutKind.HOLD:
        direction = "both"
    if direction is None:
        return frozenset({effect})
    return frozenset(Effect(effect.kind, stream, effect.amounts) for stream in _STREAMS[direction])
