"""Overlapping cuts on real proxies: in whatever order they are healed, exactly the others stay active."""

from collections.abc import Sequence
from itertools import count

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from cutheal import Cut
from cutheal.harness.faults.topology import Edge
from cutheal.harness.network.proxies.links import Links
from cutheal.harness.network.proxies.toxic_mapping import configured_effects, is_parked
from cutheal.harness.network.proxies.verification import prober
from cutheal.harness.network.proxies.verification.probe import Probe
from tests.doubles.composition import SOME_CUTS, expected_effects
from tests.doubles.world import EMBEDDED, REAL, world_fixture

WHOLE = "ooo"
EDGES = [("s1", "s2"), ("s2", "s1")]
QUICK_CUTS = [cut if "slow(" not in str(cut) else Cut.slow(ms=30) for cut in SOME_CUTS] + [Cut.slow(40, 5)]

some_step = st.one_of(st.tuples(st.sampled_from(QUICK_CUTS), st.sampled_from(EDGES)), st.integers(0, 7))
"""A new cut, or the index of an active cut to heal."""


world = world_fixture(REAL, EMBEDDED, nodes=2)


@settings(
    max_examples=10,
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow],
)
@given(st.lists(some_step, min_size=1, max_size=8))
def test_any_sequence_of_cuts_and_heals_leaves_exactly_the_toxics_of_the_active_faults(
    links: Links, steps: list[tuple[Cut, Edge] | int]
) -> None:
    live = []
    try:
        for step in steps:
            if isinstance(step, tuple):
                cut, edge = step
                live.append(links.cut([edge], cut))
            elif live:
                links.heal(live.pop(step % len(live)))
            proxies = links.server.proxies()
            for link in links.links:
                assert configured_effects(proxies[links.proxy_name(link)]) == expected_effects(live, link)
    finally:
        links.heal_all()
    assert {cell.reading.code for cell in links.verify()} == {WHOLE}
    left = [toxic for proxy in links.server.proxies().values() for toxic in proxy.toxics]
    assert [toxic for toxic in left if not is_parked(toxic)] == []


@pytest.mark.parametrize("over", [Cut.BLACKHOLE, Cut.cut_after(20)], ids=str)
def test_heal_accepts_a_held_probe_whose_response_another_fault_dropped(links: Links, over: Cut) -> None:
    """Both faults are healed together, so the probe that was held never gets a response."""
    links.cut([("s1", "s2")], Cut.HOLD)
    links.cut([("s2", "s1"), ("s1", "s2")][: 1 if over == Cut.BLACKHOLE else 2], over)
    links.verify()
    links.heal_all()
    assert {cell.reading.code for cell in links.verify()} == {WHOLE}


def test_probes_do_not_reuse_connections_that_a_cut_has_closed(
    links: Links, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A busy kernel may report the close a moment late. Here it never reports it."""
    monkeypatch.setattr(prober, "is_idle", lambda _: True)
    under = links.cut([("s1", "s2")], Cut.rate(10))
    over = links.cut([("s1", "s2")], Cut.cut_after(20))
    assert links.verify().reading("s1", "s2").code == "oo*"
    links.heal(over)
    links.heal(under)
    assert {cell.reading.code for cell in links.verify()} == {WHOLE}


def test_delay_hidden_by_a_busy_machine_is_verified_with_new_probes(
    links: Links, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first round takes longer than the delay, and the earlier cut's probe was never delayed."""
    run, rounds = prober.Prober._run, count()

    def run_slowly(self: prober.Prober, probes: Sequence[Probe], patience_real_s: float) -> None:
        run(self, probes, patience_real_s)
        if next(rounds) == 0:
            for probe in probes:
                probe.baseline_s = 1.0

    links.cut([("s1", "s2")], Cut.LOSE_REPLIES)
    monkeypatch.setattr(prober.Prober, "_run", run_slowly)
    links.cut([("s1", "s2")], Cut.slow(50))
    assert next(rounds) > 1
    assert links.verify().reading("s1", "s2").code == "ols"
    links.heal_all()
    assert {cell.reading.code for cell in links.verify()} == {WHOLE}
