"""Generates smaller variants of a failure that needs a reused or accelerated cluster."""

from collections.abc import Iterator

from msgspec.structs import replace

from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.cluster.reuse.age import EarlierRun, age_or_none
from cutheal.harness.search.delta_debugging import candidate_subsets
from cutheal.harness.search.schedule_shrinker import Schedules
from cutheal.harness.search.shrink_oracle import Candidate


def smaller_aged_runs(request: RunRequest) -> Iterator[Candidate[RunRequest]]:
    """Yield requests with fewer earlier runs or fewer faults, the largest reductions first.

    The control is a fault-free run on a new cluster: either the age or the faults must cause the failure.
    """
    for smaller in _smaller_requests(request):
        yield Candidate(variant=smaller, request=smaller, control=RunRequest(fault_free=True))


def _smaller_requests(request: RunRequest) -> Iterator[RunRequest]:
    if request.age is not None:
        for earlier in _smaller_earlier_runs(request.age.earlier):
            yield replace(request, age=age_or_none(earlier, request.age.speed))
    for schedules in _fewer_faults(request.schedules or ()):
        yield replace(request, schedules=schedules)


def _smaller_earlier_runs(earlier: tuple[EarlierRun, ...]) -> Iterator[tuple[EarlierRun, ...]]:
    if not earlier:
        return
    yield ()
    # The priority of a run is its index, so the latest runs are tried first.
    for kept in candidate_subsets(list(range(len(earlier))), priority=float):
        yield tuple(earlier[index] for index in kept)
    fault_free = tuple(replace(run, blocks=_without_faults(run.blocks)) for run in earlier)
    if fault_free != earlier:
        yield fault_free
    for index, run in enumerate(earlier):
        for blocks in _fewer_faults(run.blocks):
            yield _with_item(earlier, index, replace(run, blocks=blocks))


def _fewer_faults(schedules: Schedules) -> Iterator[Schedules]:
    for index, schedule in enumerate(schedules):
        if not schedule.faults:
            continue
        yield _with_item(schedules, index, replace(schedule, faults=()))
        for faults in candidate_subsets(list(schedule.faults), priority=lambda fault: fault.for_s):
            yield _with_item(schedules, index, replace(schedule, faults=tuple(faults)))


def _without_faults(schedules: Schedules) -> Schedules:
    return tuple(replace(schedule, faults=()) for schedule in schedules)


def _with_item[Item](items: tuple[Item, ...], index: int, item: Item) -> tuple[Item, ...]:
    return (*items[:index], item, *items[index + 1 :])
