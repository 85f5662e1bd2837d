"""The API calls that take a proxy from one set of effects to another, applied to a model of Toxiproxy."""

from collections.abc import Iterable
from dataclasses import replace
from itertools import chain, pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cutheal.harness.faults.effects import (
    DELAYING,
    NO_EFFECTS,
    Effect,
    EffectKind,
    Effects,
    Stream,
    combine_effects,
)
from cutheal.harness.faults.ledger import effects_of
from cutheal.harness.faults.node_links import Channel, Link
from cutheal.harness.network.proxies.proxies import Proxies
from cutheal.harness.network.proxies.proxy_changes import Strategy, choose_strategy, merge_stages, plan_calls
from cutheal.harness.network.proxies.toxic_mapping import (
    configured_effects,
    effect_of,
    is_parked,
    parked_toxic_names,
    toxic_of,
)
from cutheal.harness.network.proxies.toxiproxy_api import ApiCall, Proxy, Toxic, ToxiproxyApi
from tests.doubles.composition import SOME_CUTS

LISTEN, UPSTREAM = "127.0.0.1:1", "127.0.0.1:2"
LINK = Link(source="a", target="b", channel=Channel.PEER, listen=LISTEN, upstream=UPSTREAM)
UP, DOWN = Stream.UPSTREAM, Stream.DOWNSTREAM
HELD, RESET = Effect(EffectKind.HELD, UP), Effect(EffectKind.RESET, UP)
SLOW = Effect(EffectKind.SLOW, UP, (5, 0))
CUT_AFTER = Effect(EffectKind.CUT_AFTER, UP, (10,))
SLICED, AT_RATE = Effect(EffectKind.SLICE, DOWN, (10, 500)), Effect(EffectKind.RATE, DOWN, (1,))

some_effects = st.lists(
    st.tuples(st.sampled_from(SOME_CUTS), st.sampled_from([("a", "b"), ("b", "a")])), max_size=5
).map(
    lambda faults: combine_effects(
        frozenset(
            effect
            for cut, edge in faults
            for name, effect in effects_of(cut, edge, {("a", "b"): [LINK]})
            if name == LINK.name
        )
    )
)


@given(st.lists(st.tuples(some_effects, st.booleans()), max_size=5))
def test_planned_calls_reach_any_effects_from_any_others(changes: list[tuple[Effects, bool]]) -> None:
    proxy = Proxy(name="p", listen=LISTEN, upstream=UPSTREAM, enabled=True)
    before = NO_EFFECTS
    for after, is_stuck in changes:
        parked = parked_toxic_names(proxy)
        strategy = choose_strategy(before, after, is_stuck=is_stuck, parked_names=parked)
        proxy = apply_calls(
            proxy, chain.from_iterable(plan_calls("p", LINK, before, after, strategy, parked))
        )
        assert configured_effects(proxy) == after
        expected_parked = (
            set()
            if strategy is Strategy.RECREATE
            else (parked | delay_toxic_names(before)) - delay_toxic_names(after)
        )
        assert parked_toxic_names(proxy) == expected_parked
        assert all(effect_of(toxic) or is_parked(toxic) for toxic in proxy.toxics)
        before = after


@given(some_effects, some_effects)
def test_no_toxic_is_added_behind_an_active_hold(before: Effects, after: Effects) -> None:
    """When a toxic is added, Toxiproxy releases one message from the previous last toxic of the stream."""
    if choose_strategy(before, after, is_stuck=False) is not Strategy.IN_PLACE:
        return
    for stream in Stream:
        if Effect(EffectKind.HELD, stream) in before & after:
            added = [call for call in calls(before, after) if call.method == "POST"]
            assert not [call for call in added if call.body["stream"] == stream]  # type: ignore[index]


def test_requests_are_cut_before_replies_and_restored_after_them() -> None:
    """This keeps a request from slipping through a half-applied cut."""
    both = frozenset({Effect.REQUESTS_LOST, Effect.REPLIES_LOST})
    adding = [call.body["name"] for call in calls(NO_EFFECTS, both)]  # type: ignore[index]
    removing = [call.path for call in calls(both, NO_EFFECTS)]
    assert adding == ["cut_lost_upstream", "cut_lost_downstream"]
    assert removing == ["/proxies/p/toxics/cut_lost_downstream", "/proxies/p/toxics/cut_lost_upstream"]


@pytest.mark.parametrize(
    ("before", "after", "is_stuck", "strategy"),
    [
        ({HELD}, set(), False, Strategy.IN_PLACE),
        ({HELD}, set(), True, Strategy.RECREATE),
        ({Effect.REQUESTS_LOST}, set(), True, Strategy.IN_PLACE),
        ({HELD}, {Effect.REQUESTS_LOST}, False, Strategy.RECREATE),
        ({Effect.REQUESTS_LOST}, {HELD}, False, Strategy.RECREATE),
        ({Effect.REQUESTS_LOST}, set(), False, Strategy.IN_PLACE),
        (set(), {RESET}, False, Strategy.RECREATE),
        ({RESET}, set(), False, Strategy.RECREATE),
        ({HELD}, {HELD, Effect.REPLIES_LOST}, False, Strategy.IN_PLACE),
        ({SLOW, CUT_AFTER}, {SLOW}, False, Strategy.RECREATE),
        ({SLOW, CUT_AFTER}, {SLOW, CUT_AFTER, Effect.REPLIES_LOST}, False, Strategy.IN_PLACE),
        ({Effect.REFUSED}, {RESET}, False, Strategy.RECREATE),
        ({SLICED}, set(), False, Strategy.RECREATE),
        ({SLICED}, {SLICED, HELD}, False, Strategy.IN_PLACE),
        (set(), {AT_RATE}, False, Strategy.IN_PLACE),
    ],
)
def test_the_proxy_is_recreated_if_connections_would_keep_old_state(
    before: set[Effect], after: set[Effect], is_stuck: bool, strategy: Strategy
) -> None:
    assert choose_strategy(frozenset(before), frozenset(after), is_stuck=is_stuck) is strategy


@pytest.mark.parametrize(
    ("states", "released", "recreated"),
    [
        ([{HELD}, set()], [LINK.name], []),
        ([{HELD, Effect.REPLIES_LOST}, set()], [], []),
        ([{HELD}, {HELD, Effect.REFUSED}, set()], [], [LINK.name]),
        ([{HELD}, {Effect.REFUSED}, {SLOW}, set()], [], []),
    ],
)
def test_held_data_is_released_only_if_it_can_arrive_and_be_answered(
    states: list[set[Effect]], released: list[str], recreated: list[str]
) -> None:
    proxies = Proxies(ToxiproxyApi("127.0.0.1:1"), "")
    proxies.links[LINK.name] = LINK
    plans = [
        proxies.plan({LINK.name: frozenset(before)}, {LINK.name: frozenset(after)})
        for before, after in pairwise(states)
    ]
    assert (plans[-1].released, plans[-1].recreated) == (released, recreated)


def test_an_ended_delay_is_parked_instead_of_removed() -> None:
    """Removing it would wait, while holding a lock, for a receiver that may be gone."""
    (stage,) = plan_calls("p", LINK, frozenset({HELD}), NO_EFFECTS, Strategy.IN_PLACE)
    assert [(str(call), call.body) for call in stage] == [
        (
            "PATCH /proxies/p/toxics/cut_held_upstream",
            {"toxicity": 0.0, "attributes": {"latency": 3_600_000, "jitter": 0}},
        )
    ]


def test_held_data_is_released_before_other_toxics_are_removed() -> None:
    """Removing a `timeout` toxic closes the connections."""
    before = frozenset({HELD, Effect.REPLIES_LOST})
    stages = plan_calls("p", LINK, before, NO_EFFECTS, Strategy.IN_PLACE)
    assert [[str(call) for call in stage] for stage in stages] == [
        ["PATCH /proxies/p/toxics/cut_held_upstream"],
        ["DELETE /proxies/p/toxics/cut_lost_downstream"],
    ]


def test_the_next_delay_reuses_the_parked_toxic() -> None:
    cut = apply_calls(
        Proxy(name="p", listen=LISTEN, upstream=UPSTREAM, enabled=True), calls(NO_EFFECTS, frozenset({HELD}))
    )
    expected_parked = parked_toxic_names(apply_calls(cut, calls(frozenset({HELD}), NO_EFFECTS)))
    assert expected_parked == {"cut_held_upstream"}
    (stage,) = plan_calls(
        "p", LINK, NO_EFFECTS, frozenset({HELD, Effect.REPLIES_LOST}), Strategy.IN_PLACE, expected_parked
    )
    assert [str(call) for call in stage] == [
        "PATCH /proxies/p/toxics/cut_held_upstream",
        "POST /proxies/p/toxics",
    ]


def test_a_parked_toxic_in_front_of_another_toxic_is_not_reused() -> None:
    """It may be full of data that the other toxic, having closed its connection, never accepts."""
    parked = frozenset({toxic_of(SLOW).name})
    before = frozenset({CUT_AFTER})
    assert choose_strategy(before, before | {SLOW}, is_stuck=False, parked_names=parked) is Strategy.RECREATE
    assert (
        choose_strategy(before, before | {AT_RATE}, is_stuck=False, parked_names=parked) is Strategy.IN_PLACE
    )
    assert (
        choose_strategy(frozenset({HELD}), frozenset({SLOW}), is_stuck=False, parked_names=parked)
        is Strategy.IN_PLACE
    )


def test_stages_of_several_proxies_are_merged_by_position() -> None:
    first_plan = [[ApiCall("A", "1")], [ApiCall("B", "1")]]
    assert merge_stages([first_plan, [], [[ApiCall("A", "2")]]]) == [
        [ApiCall("A", "1"), ApiCall("A", "2")],
        [ApiCall("B", "1")],
    ]


def test_a_toxic_that_differs_from_ours_is_not_recognized() -> None:
    ours = toxic_of(Effect.REQUESTS_LOST)
    for altered in (
        replace(ours, toxicity=0.5),
        replace(ours, attributes={"timeout": 1}),
        replace(ours, type="latency"),
        Toxic(name="cut_slow_upstream", type="latency", stream="upstream", attributes={"latency": "a"}),
        Toxic(name="cut_slow_upstream", type="latency", stream="upstream", attributes={}),
    ):
        proxy = Proxy(name="p", listen=LISTEN, upstream=UPSTREAM, enabled=True, toxics=(altered,))
        assert configured_effects(proxy) == NO_EFFECTS


def delay_toxic_names(effects: Effects) -> set[str]:
    return {toxic_of(effect).name for effect in effects if effect.kind in DELAYING}


def calls(before: Effects, after: Effects, *, is_stuck: bool = False) -> list[ApiCall]:
    strategy = choose_strategy(before, after, is_stuck=is_stuck)
    return [call for stage in plan_calls("p", LINK, before, after, strategy) for call in stage]


def apply_calls(proxy: Proxy, calls: Iterable[ApiCall]) -> Proxy:
    """Return the proxy as Toxiproxy would have it after these calls."""
    for call in calls:
        body = dict(call.body or {})  # type: ignore[call-overload]
        name = call.path.rpartition("/toxics/")[2]
        rest = tuple(toxic for toxic in proxy.toxics if toxic.name != name)
        match call.method, call.path.split("/")[2:]:
            case "DELETE", [_]:
                proxy = replace(proxy, name="gone", toxics=())
            case "POST", []:
                assert proxy.name == "gone", "the backend rejects a duplicate name"
                proxy = Proxy(**body)
            case "PATCH", [_]:
                proxy = replace(proxy, enabled=body["enabled"])
            case "POST", [_, "toxics"]:
                assert body["name"] not in {toxic.name for toxic in proxy.toxics}
                proxy = replace(proxy, toxics=(*proxy.toxics, Toxic(**body)))
            case "PATCH", [_, "toxics", _]:
                (old,) = (toxic for toxic in proxy.toxics if toxic.name == name)
                now = replace(
                    old,
                    toxicity=body["toxicity"],
                    attributes={**old.attributes, **body["attributes"]},
                )
                proxy = replace(proxy, toxics=(*rest, now))
            case "DELETE", [_, "toxics", _]:
                assert rest != proxy.toxics
                proxy = replace(proxy, toxics=rest)
            case _:
                raise AssertionError(f"unexpected call: {call}")
    return proxy
