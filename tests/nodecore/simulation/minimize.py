"""Shrinks a failing schedule with delta debugging, and prints it as Python code."""

import re
from collections.abc import Callable, Iterator
from dataclasses import MISSING, fields, replace

from tests.nodecore.simulation.raft.schedule import RaftSchedule
from tests.nodecore.simulation.schedule import Schedule

CHUNK_SIZES = (8, 4, 2, 1)
"""The numbers of consecutive steps that are deleted at once."""


def minimize[AnySchedule: (Schedule, RaftSchedule)](
    schedule: AnySchedule, fails: Callable[[AnySchedule], object]
) -> AnySchedule:
    """Return the simplest failing schedule that can be found. It may fail with a different violation."""
    while True:
        simpler = next((candidate for candidate in _simplifications(schedule) if fails(candidate)), None)
        if simpler is None:
            return schedule
        schedule = simpler


def as_code(schedule: Schedule | RaftSchedule) -> str:
    """Return an expression that evaluates to the schedule."""
    # The repr of an enum member, such as <CutKind.HOLD: 'hold'>, is not an expression.
    return re.sub(r"<(\w+\.\w+): '[^']*'>", r"\1", repr(schedule))


def _simplifications[AnySchedule: (Schedule, RaftSchedule)](schedule: AnySchedule) -> Iterator[AnySchedule]:
    """Yield variants with a default option, with fewer steps, or with a shorter or rounder delay."""
    for option in fields(schedule):
        # The steps refer to nodes by number, so the number of nodes cannot change.
        can_reset = option.default is not MISSING and option.name != "nodes"
        if can_reset and getattr(schedule, option.name) != option.default:
            yield replace(schedule, **{option.name: option.default})
    steps = schedule.steps
    for size in CHUNK_SIZES:
        for start in range(0, len(steps) - size + 1, size):
            yield replace(schedule, steps=steps[:start] + steps[start + size :])
    for position, step in enumerate(steps):
        for delay_s in (0.0, float(round(step.after_s))):
            if delay_s != step.after_s:
                changed = replace(step, after_s=delay_s)
                yield replace(schedule, steps=(*steps[:position], changed, *steps[position + 1 :]))
