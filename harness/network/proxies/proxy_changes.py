"""Computes the API calls that take one proxy from one set of effects to another.

The calls are ordered so that no request slips through a half-applied change. A cut disables the proxy first
and blocks requests before replies, and a heal does the reverse. There are two strategies:

- **In place.** Connections survive, except that Toxiproxy closes those whose stream has lost bytes. A delay
  that ends is parked, not removed, and the next delay reuses it. Its queued data is then delivered, and
  Toxiproxy 2.12 would hang if the toxic were removed at that moment and the receiver had gone.
- **Recreate.** The proxy is deleted and created again, which closes all connections and drops queued data.
  This is used where a connection would carry state into the next configuration: the SO_LINGER of a reset, a
  stream with missing bytes, or a queue that is never drained. Toxiproxy 2.12 hangs forever when it flushes a
  queue to a dead peer, into a toxic that has closed the connection (`slow` over `cut_after`: 1 heal in 100),
  or to a client that closes in the middle of a response (`slice`: 44 heals in 1,500). Disabling the proxy is
  not enough, because changing a toxic is just as unsafe while connections are being closed.
"""

from collections.abc import Iterable, Mapping
from enum import Enum, auto
from functools import cache
from itertools import chain, zip_longest

from cutheal.harness.faults.effects import (
    DELAYING,
    NO_EFFECTS,
    PIECEWISE,
    QUEUEING,
    Effect,
    EffectKind,
    Effects,
    Stream,
    on_stream,
)
from cutheal.harness.faults.node_links import Link
from cutheal.harness.network.proxies.toxic_mapping import ONLY_REFUSED, ToxicNames, parked, toxic_of
from cutheal.harness.network.proxies.toxiproxy_api import (
    ApiCall,
    add_toxic,
    delete_proxy,
    remove_toxic,
    set_enabled,
    update_toxic,
)

CallStage = list[ApiCall]
"""Calls that may be pipelined. The next stage starts only after their responses have arrived."""


class Strategy(Enum):
    """How a proxy is changed."""

    IN_PLACE = auto()
    RECREATE = auto()
    CREATE = auto()
    """The proxy is missing, because the test deleted it or a RECREATE was interrupted."""


@cache
def choose_strategy(
    before: Effects | None, after: Effects, *, is_stuck: bool, parked_names: ToxicNames = frozenset()
) -> Strategy:
    """Return how to change a proxy safely.

    Args:
        before: the active effects, or None if the proxy does not exist.
        after: the desired effects.
        is_stuck: whether an end of the link died, was paused or was disconnected while data was queued.
        parked_names: the proxy's parked toxics.
    """
    if before is None:
        return Strategy.CREATE
    if is_stuck and any(effect.kind in QUEUEING for effect in before - after):
        return Strategy.RECREATE
    # A parked toxic may be full of data that the toxic behind it will never accept.
    added = _by_toxic_name(after - before)
    unparked_streams = {effect.stream for name, effect in added.items() if name in parked_names}
    if any(effect.stream in unparked_streams and effect.kind not in DELAYING for effect in before):
        return Strategy.RECREATE
    for stream in Stream:
        if _must_close_connections(on_stream(before, stream), on_stream(after, stream)):
            return Strategy.RECREATE
    return Strategy.IN_PLACE


def plan_calls(
    proxy: str,
    link: Link,
    before: Effects,
    after: Effects,
    strategy: Strategy,
    parked_names: ToxicNames = frozenset(),
) -> list[CallStage]:
    """Return the stages of calls that change a proxy."""
    if strategy is Strategy.IN_PLACE:
        return _plan_in_place(proxy, before, after, parked_names)
    first_stage = [delete_proxy(proxy)] if strategy is Strategy.RECREATE else []
    fields = {"name": proxy, "listen": link.listen, "upstream": link.upstream, "enabled": not after}
    first_stage.append(ApiCall("POST", "/proxies", fields))
    return [first_stage, *_plan_in_place(proxy, initial_effects(after), after, frozenset())]


def initial_effects(desired: Effects) -> Effects:
    """Return the effects of a new proxy. A cut proxy starts disabled, until its toxics are added."""
    return ONLY_REFUSED if desired else NO_EFFECTS


def merge_stages(plans: Iterable[list[CallStage]]) -> list[CallStage]:
    """Merge the plans of several proxies: all first stages, then all second stages, and so on."""
    return [list(chain.from_iterable(stages)) for stages in zip_longest(*plans, fillvalue=())]


def is_covered_by_reset(call: ApiCall) -> bool:
    """Return whether `POST /reset` would do this call's job: removing a toxic or enabling a proxy."""
    return call.body == {"enabled": True} or (call.method == "DELETE" and "/toxics/" in call.path)


def _must_close_connections(before: dict[EffectKind, Effect], after: dict[EffectKind, Effect]) -> bool:
    """Return whether open connections would carry one stream's old state into the new configuration."""
    has_chained_queue = len(before) > 1 and QUEUEING & before.keys()
    sends_in_pieces = PIECEWISE & before.keys()
    if before != after and (sends_in_pieces or has_chained_queue):
        return True
    if EffectKind.HELD in before and EffectKind.LOST in after:
        return True
    if (EffectKind.RESET in before) != (EffectKind.RESET in after):
        return True
    return EffectKind.LOST in before and EffectKind.LOST not in after and bool(after)


def _plan_in_place(proxy: str, before: Effects, after: Effects, parked_names: ToxicNames) -> list[CallStage]:
    old = _by_toxic_name(before)
    new = _by_toxic_name(after)
    ended = [effect for name, effect in old.items() if name not in new]
    ended.reverse()  # replies are restored before requests

    applying: CallStage = []
    if Effect.REFUSED in after - before:
        applying.append(set_enabled(proxy, enabled=False))
    for name, effect in new.items():
        if old.get(name) == effect:
            continue
        if name in old or name in parked_names:
            applying.append(update_toxic(proxy, toxic_of(effect)))
        else:
            applying.append(add_toxic(proxy, toxic_of(effect)))

    parking: CallStage = []
    removing: CallStage = []
    for effect in ended:
        if effect.kind in DELAYING:
            parking.append(update_toxic(proxy, parked(effect)))
        else:
            removing.append(remove_toxic(proxy, toxic_of(effect).name))
    if Effect.REFUSED in before - after:
        removing.append(set_enabled(proxy, enabled=True))

    # Parking releases held data, which must be able to arrive before a removal closes its connection.
    stages = [applying + parking, removing] if parking else [applying + removing]
    return [stage for stage in stages if stage]


@cache
def _by_toxic_name(effects: Effects) -> Mapping[str, Effect]:
    """Return the effects that are implemented by toxics, with those on requests first."""
    on_streams = [effect for effect in effects if effect.stream is not None]
    on_streams.sort(key=lambda effect: (effect.stream is Stream.DOWNSTREAM, effect.kind))
    return {toxic_of(effect).name: effect for effect in on_streams}
