"""Random schedules find no violation in Raft, and do find each planted mistake."""

from dataclasses import replace
from itertools import chain, count

import pytest

from tests.nodecore.simulation import schedule as shared_actions
from tests.nodecore.simulation.minimize import as_code, minimize
from tests.nodecore.simulation.mistakes import MISTAKES, Mistake, find
from tests.nodecore.simulation.raft import schedule as raft_actions
from tests.nodecore.simulation.raft.run import run_raft_schedule
from tests.nodecore.simulation.raft.schedule import RaftSchedule, Transfer, generate_raft_schedule

pytestmark = pytest.mark.requirement("R3")

CPU_BUDGET_S = 900.0


@pytest.mark.parametrize("seed", range(15))
def test_random_schedule_violates_no_property(seed: int) -> None:
    assert run_raft_schedule(generate_raft_schedule(seed)).violation is None


def test_member_that_dies_during_a_liveness_check_causes_no_false_alarm() -> None:
    """In this schedule, a full disk ends a follower right after it has helped to elect a leader."""
    assert run_raft_schedule(generate_raft_schedule(2002127)).violation is None


@pytest.mark.slow
@pytest.mark.parametrize("mistake", MISTAKES.values(), ids=MISTAKES)
def test_planted_mistake_is_found(mistake: Mistake) -> None:
    """The recorded seed makes this quick. If a change has invalidated that seed, the search starts again."""
    found = find(mistake, chain([mistake.seed], count()), CPU_BUDGET_S)
    assert found is not None
    seed, _ = found
    assert run_raft_schedule(generate_raft_schedule(seed)).violation is None, "the mistake was not the cause"


def test_schedule_has_the_same_outcome_every_time() -> None:
    schedule = replace(generate_raft_schedule(1), crash_rate=0.3, loss=0.2)
    assert run_raft_schedule(schedule) == run_raft_schedule(schedule)


def test_minimized_schedule_is_printed_as_code() -> None:
    def has_transfer(schedule: RaftSchedule) -> bool:
        return any(isinstance(step.action, Transfer) for step in schedule.steps)

    schedule = next(filter(has_transfer, map(generate_raft_schedule, count())))
    minimal = minimize(schedule, has_transfer)
    assert (len(minimal.steps), minimal.crash_rate) == (1, 0.0)
    for printed in (schedule, minimal):
        assert eval(as_code(printed), vars(shared_actions) | vars(raft_actions)) == printed
