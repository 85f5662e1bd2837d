"""Scenarios in which a registry could lose an acknowledged write, each run at many phases of its timers.

`invariants` checks every run continuously.
"""

from collections.abc import Callable
from dataclasses import replace
from itertools import product

import pytest

from cutheal.nodecore.config import Profile
from tests.nodecore.simulation import schedule as schedule_module
from tests.nodecore.simulation.minimize import as_code, minimize
from tests.nodecore.simulation.run import run_schedule
from tests.nodecore.simulation.schedule import (
    Action,
    Cut,
    CutKind,
    Heal,
    Kill,
    Leave,
    Pause,
    Rejoin,
    Resume,
    Schedule,
    Start,
    Step,
    Wait,
    Write,
    WriteKind,
    generate_schedule,
)

MANY_SEEDS = range(10, 40)
"""Enough seeds for a scenario that depends on the timer phases of several nodes."""
SEEDS = range(6)
"""A seed determines the phases of the nodes' timers, and which node owns the service."""
MORE_SEEDS = range(12)
"""Enough seeds for a scenario whose bug shows in fewer than half of the runs."""


def violations(
    *steps: Step[Action],
    profile: Profile = Profile.CORRECTED,
    nodes: int = 3,
    clients: int = 0,
    beats_stop_at_heal: bool = False,
    skew_s: float = 0.0,
    seeds: range = SEEDS,
) -> dict[int, str]:
    """Run the steps once for each seed, and return the violations by seed."""
    schedule = Schedule(
        seed=0,
        profile=profile,
        steps=steps,
        nodes=nodes,
        clients=clients,
        beats_stop_at_heal=beats_stop_at_heal,
        skew_s=skew_s,
    )
    found = {
        seed: violation_of(replace(schedule, seed=seed, steps=_with_service(seed % 3, steps)))
        for seed in seeds
    }
    return {seed: violation for seed, violation in found.items() if violation}


def violation_of(schedule: Schedule) -> str | None:
    return run_schedule(schedule).violation


def _with_service(service: int, steps: tuple[Step[Action], ...]) -> tuple[Step[Action], ...]:
    """Redirect all writes to one service, which selects the node that owns them."""
    return tuple(
        replace(step, action=replace(step.action, service=service))
        if isinstance(step.action, Write)
        else step
        for step in steps
    )


def cut_link(node: int, other: int) -> Cut:
    return Cut(((node, other), (other, node)))


def isolate(node: int, kind: CutKind = CutKind.BLACKHOLE) -> Cut:
    """Return a cut that isolates one of three nodes."""
    return Cut(tuple((a, b) for a, b in product(range(3), repeat=2) if a != b and node in (a, b)), kind, node)


def isolate_all(kind: CutKind = CutKind.BLACKHOLE) -> Cut:
    return Cut(tuple((a, b) for a, b in product(range(3), repeat=2) if a != b), kind)


def register(node: int, ip: int = 0) -> Write:
    return Write(node, WriteKind.REGISTER, 0, ip)


def deregister(node: int, ip: int = 0) -> Write:
    return Write(node, WriteKind.DEREGISTER, 0, ip)


def delete(node: int) -> Write:
    return Write(node, WriteKind.DELETE, 0)


@pytest.mark.requirement("R26")
@pytest.mark.parametrize("after_s", [0.0, 1.005, 1.1])
def test_delete_right_after_a_registration_removes_the_service(after_s: float) -> None:
    """The registration may still be in flight, or may have just arrived."""
    steps = (Step(1.0, register(0, 0)), Step(9.0, register(1, 1)), Step(after_s, delete(1)))
    assert violations(*steps, seeds=MORE_SEEDS) == {}


@pytest.mark.requirement("R27")
@pytest.mark.parametrize("kinds", [(register, deregister), (register, delete), (deregister, register)])
def test_resumed_node_keeps_the_later_of_two_queued_writes(kinds: tuple[Callable[[int], Write], ...]) -> None:
    """Both writes wait in its sockets, and it may read the older one last."""
    first, last = (kind(0) for kind in kinds)
    before = (Step(1.0, register(0)), Step(8.0, Wait())) if first.kind is WriteKind.DEREGISTER else ()
    steps = (Step(0.1, Pause(2)), Step(0.1, first), Step(3.0, last), Step(7.0, Resume(2)))
    assert violations(*before, *steps, seeds=MORE_SEEDS) == {}


@pytest.mark.requirement("R27", "R28")
def test_deregistration_survives_the_restart_of_a_replica() -> None:
    """The replica loads from a node that missed the deregistration, and learns of it only later."""
    before = (Step(1.0, register(0)), Step(20.0, cut_link(0, 2)), Step(0.1, deregister(0)))
    restart = (Step(2.5, Kill(1)), Step(0.0, Start(1)), Step(0.3, Heal()))
    assert violations(*before, *restart, seeds=MANY_SEEDS) == {}


@pytest.mark.requirement("R16", "R27")
@pytest.mark.parametrize("profile", list(Profile))
@pytest.mark.parametrize("meanwhile", ["keeps running", "is cut off", "is paused"])
def test_removed_node_does_not_resurrect_instances(profile: Profile, meanwhile: str) -> None:
    """This holds while it is removed, and after it rejoins without having noticed its removal."""
    begin, end = {
        "keeps running": (Wait(), Wait()),
        "is cut off": (isolate(2), Heal()),
        "is paused": (Pause(2), Resume(2)),
    }[meanwhile]
    before = (Step(1.0, register(0, 0)), Step(1.0, register(0, 1)), Step(9.0, begin), Step(1.0, Leave(2)))
    after = (Step(9.0, deregister(0)), Step(30.0, Rejoin(2)), Step(5.0, end))
    assert violations(*before, *after, profile=profile) == {}


@pytest.mark.requirement("R16", "R27")
def test_briefly_removed_node_does_not_resurrect_instances() -> None:
    """The other nodes reload their member lists at different times, and synchronize in between."""
    for off_s in (2.0, 3.0, 4.0):
        before = (Step(1.0, register(0, 0)), Step(9.0, Leave(2)), Step(0.3, deregister(0)))
        assert violations(*before, Step(off_s, Rejoin(2))) == {}


@pytest.mark.requirement("R26")
@pytest.mark.parametrize("profile", list(Profile))
@pytest.mark.parametrize("source", [0, 1])
def test_delete_is_not_replicated_forever(profile: Profile, source: int) -> None:
    """A one-way cut separates two nodes right after a service was deleted."""
    for deleted_at in range(2):
        steps = (
            Step(1.0, register(0)),
            Step(3.0, delete(deleted_at)),
            Step(0.5, Cut(((source, 1 - source),))),
        )
        assert violations(*steps, Step(21.0, Heal()), profile=profile, nodes=2, seeds=MORE_SEEDS) == {}


@pytest.mark.requirement("R24")
@pytest.mark.parametrize("cut_s", [20.0, 35.0])
def test_heal_keeps_live_clients_healthy_on_their_own_side(cut_s: float) -> None:
    """The other side has marked them as down, or is about to."""
    assert violations(Step(1.0, isolate(2)), Step(cut_s, Heal()), clients=3) == {}


@pytest.mark.requirement("R11")
def test_concurrent_registrations_survive_an_owner_failover() -> None:
    """For a few seconds, two nodes both consider themselves the owner."""
    for dead in range(3):
        first, second = (node for node in range(3) if node != dead)
        steps = (Step(5.0, Kill(dead)), Step(4.5, register(first, 0)), Step(0.3, register(second, 1)))
        assert violations(*steps, Step(15.0, Start(dead))) == {}


@pytest.mark.requirement("R11")
@pytest.mark.parametrize("profile", list(Profile))
def test_replica_keeps_a_write_after_its_writer_dies(profile: Profile) -> None:
    """The third node never received the write from the writer."""
    steps = (Step(1.0, cut_link(0, 1)), Step(15.0, register(1)), Step(5.0, Kill(1)), Step(30.0, Heal()))
    assert violations(*steps, profile=profile) == {}


@pytest.mark.requirement("R28")
@pytest.mark.parametrize("kind", list(CutKind))
def test_delete_wins_over_a_deregistration_on_the_other_side(kind: CutKind) -> None:
    """Not even an empty service remains."""
    steps = (
        Step(1.0, register(0)),
        Step(8.0, isolate(2, kind)),
        Step(12.0, deregister(2)),
        Step(3.0, delete(0)),
    )
    assert violations(*steps, Step(8.0, Heal())) == {}


@pytest.mark.requirement("R24")
@pytest.mark.parametrize("after_s", [0.0, 2.0])
def test_registration_right_after_a_heal_is_kept(after_s: float) -> None:
    """The two sides are about to exchange their lists."""
    steps = (Step(1.0, isolate(0)), Step(12.0, register(1, 1)), Step(2.0, register(0, 2)), Step(8.0, Heal()))
    assert violations(*steps, Step(after_s, register(0, 0))) == {}


@pytest.mark.requirement("R24")
@pytest.mark.parametrize("healed_s", [0.5, 2.0])
def test_only_the_owner_marks_a_client_as_down(healed_s: float) -> None:
    """Between two cuts, a heartbeat registers the client on another node, where it then times out."""
    steps = (Step(1.0, isolate_all(CutKind.REFUSE)), Step(42.0, Heal()), Step(healed_s, isolate_all()))
    assert violations(*steps, Step(15.0, Heal(3.0)), clients=3) == {}


@pytest.mark.requirement("R18", "R23b")
@pytest.mark.parametrize("cut", [cut_link(1, 2), Cut(((0, 2),))], ids=["both ways", "one way"])
def test_live_clients_stay_listed_while_nodes_disagree_about_the_owner(cut: Cut) -> None:
    """Each of the owners receives only some of the heartbeats."""
    assert violations(Step(1.0, cut), Step(70.0, Heal()), clients=3) == {}


@pytest.mark.requirement("R17", "R23b")
def test_write_during_a_one_way_cut_stays_on_the_third_node() -> None:
    for source, target in ((0, 1), (1, 0), (2, 0)):
        assert (
            violations(Step(1.0, Cut(((source, target),))), Step(12.0, register(source)), Step(25.0, Heal()))
            == {}
        )


@pytest.mark.requirement("R13")
def test_write_during_a_digest_comparison_is_kept() -> None:
    """A digest that was sent before a write is compared after it."""
    assert violations(*(Step(0.7, register(number % 3, number % 3)) for number in range(9))) == {}


@pytest.mark.requirement("R28")
@pytest.mark.parametrize("kind", list(CutKind))
def test_registration_survives_an_earlier_delete_on_the_other_side(kind: CutKind) -> None:
    steps = (
        Step(1.0, register(0)),
        Step(8.0, isolate(2, kind)),
        Step(12.0, delete(0)),
        Step(3.0, register(2, 1)),
    )
    assert violations(*steps, Step(8.0, Heal())) == {}


@pytest.mark.requirement("R18", "R24")
@pytest.mark.parametrize("healed_s", [0.1, 0.9])
def test_resumed_node_does_not_assume_that_the_members_agree(healed_s: float) -> None:
    """It is isolated while paused and resumes just before the heal. The others have expired its client."""
    pause = (Step(5.0, Pause(2)), Step(4.7, isolate(2, CutKind.REFUSE)), Step(35.0, Resume(2)))
    assert violations(*pause, Step(healed_s, Heal()), clients=3, beats_stop_at_heal=True) == {}


@pytest.mark.requirement("R27", "R28")
@pytest.mark.parametrize(
    ("seed", "cut_s", "healed_s"),
    [(680885, 3.0, 1.4), (396651, 3.0, 1.4), (401025, 8.0, 1.2), (383905, 8.0, 1.7), (228884, 20.0, 1.2)],
)
def test_registration_is_ordered_after_a_delete_that_its_client_saw(
    seed: int, cut_s: float, healed_s: float
) -> None:
    """The owner has just restarted, has not received the delete, and has a slow clock."""
    cuts = (Step(9.0, replace(cut_link(0, 2), kind=CutKind.REFUSE)), Step(0.0, Cut(((0, 1),))))
    restart = (Step(0.1, Kill(2)), Step(0.1, Start(2)), Step(0.3, Heal()))
    steps = (Step(1.0, register(1)), *cuts, Step(cut_s, delete(0)), *restart, Step(healed_s, register(1)))
    schedule = Schedule(seed=seed, profile=Profile.CORRECTED, steps=steps, max_latency_s=0.9, skew_s=3.0)
    assert violation_of(schedule) is None


@pytest.mark.requirement("R27")
def test_writes_through_one_node_keep_their_order_across_owners() -> None:
    """It forwards two writes to nodes that have skewed clocks and cannot reach each other."""
    forwarded = (
        Step(1.0, register(1)),
        Step(9.0, cut_link(0, 2)),
        Step(0.0, delete(0)),
        Step(1.5, register(1)),
    )
    assert violations(*forwarded, Step(4.0, Heal()), skew_s=3.0, seeds=range(5, 18, 12)) == {}
    moved = (Step(9.0, register(1)), Step(0.1, isolate(2, CutKind.REFUSE)), Step(2.5, deregister(1)))
    assert violations(*moved, Step(4.0, Heal()), skew_s=3.0, seeds=range(41, 135, 93)) == {}


@pytest.mark.requirement("R28")
def test_unacknowledged_registration_may_take_effect_after_a_delete() -> None:
    """A cut holds it on its way to the owner, and it then creates the service again."""
    schedule = Schedule(
        seed=597294633,
        profile=Profile.CORRECTED,
        steps=(
            Step(0.0, Write(2, WriteKind.REGISTER, 2, 1)),
            Step(2.0, Write(0, WriteKind.DEREGISTER, 2)),
            Step(0.0, isolate_all(CutKind.HOLD)),
            Step(0.0, Write(0, WriteKind.REGISTER, 2, 1)),
            Step(0.0, Write(0, WriteKind.DELETE, 2)),
            Step(0.0, Heal(0.5)),
            Step(33.0, Write(0, WriteKind.DEREGISTER, 2, 1)),
        ),
    )
    assert violation_of(schedule) is None


@pytest.mark.requirement("R18")
def test_late_update_does_not_resurrect_expired_clients() -> None:
    """A node may expire them after the members have converged, and before the others expire them."""
    schedule = Schedule(
        seed=2728442,
        profile=Profile.DOCUMENTED,
        clients=3,
        loss=0.05,
        max_latency_s=0.9,
        beats_stop_at_heal=True,
        steps=(Step(after_s=0.0, action=Cut(pairs=((0, 1), (1, 0)), kind=CutKind.REFUSE)),),
    )
    assert violation_of(schedule) is None


@pytest.mark.requirement("R14", "R24")
def test_node_retries_its_initial_load_when_a_member_reports_to_it() -> None:
    """After two minutes of failed attempts, its next retry is due half a minute after the heal."""
    steps = (
        Step(0.0, Kill(1)),
        Step(0.0, isolate_all(CutKind.HOLD)),
        Step(0.0, Start(1)),
        Step(121.0, Heal()),
    )
    assert violations(*steps, clients=3, beats_stop_at_heal=True) == {}


@pytest.mark.requirement("R18")
@pytest.mark.parametrize("cut_s", [19.0, 21.0])
def test_client_that_reaches_only_a_dead_node_expires(cut_s: float) -> None:
    """That node restarts in a partition, where it cannot load and therefore accepts no heartbeats."""
    steps = (
        Step(5.7, Kill(1)),
        Step(2.1, isolate(1, CutKind.HOLD)),
        Step(14.7, Start(1)),
        Step(cut_s, Heal()),
    )
    assert violations(*steps, clients=3, beats_stop_at_heal=True) == {}


@pytest.mark.requirement("R18")
def test_restarted_owner_does_not_spread_a_loaded_timeout_as_its_own() -> None:
    """It loads its data from the other side of a cut, which had marked a client as down."""
    assert violation_of(generate_schedule(642337000, Profile.CORRECTED)) is None


def test_cluster_converges_after_a_rejoined_node_reconnects_late() -> None:
    """The node drops a client that the others have expired. In the end, all nodes list it again."""
    assert violation_of(generate_schedule(642333784, Profile.CORRECTED)) is None


@pytest.mark.requirement("R11", "R13", "R14", "R24", "R27", "R28")
@pytest.mark.parametrize("profile", list(Profile))
def test_random_schedules_violate_no_invariant(profile: Profile) -> None:
    """`generate_schedule(seed, profile)` reproduces a failure.

    `python -m tests.nodecore.simulation` tries more.
    """
    assert {
        seed: found for seed in range(20) if (found := violation_of(generate_schedule(seed, profile)))
    } == {}


def test_minimize_removes_irrelevant_steps_delays_and_options() -> None:
    """Here, any schedule that deletes a service counts as failing."""
    schedule = replace(generate_schedule(21, Profile.CORRECTED), clients=3, loss=0.05)

    def deletes(schedule: Schedule) -> bool:
        writes = [step.action for step in schedule.steps if isinstance(step.action, Write)]
        return any(write.kind is WriteKind.DELETE for write in writes)

    assert deletes(schedule)
    minimal = minimize(schedule, deletes)
    assert (len(minimal.steps), minimal.steps[0].after_s, minimal.clients, minimal.loss) == (1, 0.0, 0, 0.0)


def test_printed_schedule_evaluates_to_the_same_schedule() -> None:
    for seed in range(20):
        schedule = generate_schedule(seed, Profile.CORRECTED)
        assert eval(as_code(schedule), vars(schedule_module)) == schedule
