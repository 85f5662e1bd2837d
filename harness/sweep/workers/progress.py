"""Shows how far a sweep is: as a bar on a terminal, and as an occasional line in a log."""

import math
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from typing import NamedTuple

from rich.console import Console
from rich.progress import BarColumn, Progress, TaskProgressColumn, TextColumn

from cutheal.execution.clock import monotonic
from cutheal.output.excerpt import printable

LOG_INTERVAL_REAL_S = 30.0
"""CI services stop a job that has been silent for some minutes."""

SLOW_REAL_S = 15.0
"""A test that has been running for this long is named, since it may hang."""


class Activity(NamedTuple):
    """What a worker is doing, such as the node ID of a test."""

    name: str
    started_at: float


Advance = Callable[[float], None]
"""Counts steps. Any thread can call it."""


@contextmanager
def show_progress(
    console: Console,
    description: str,
    total: int,
    activities: Callable[[], Sequence[Activity]],
    ends_by: float = math.inf,
) -> Iterator[Advance]:
    """Show the share of the steps that are done, and estimate the time that remains."""
    columns = (
        TextColumn(description),
        BarColumn(),
        TaskProgressColumn(),
        TextColumn("{task.fields[remaining]}"),
    )
    has_bar = console.is_terminal and total > 0
    progress = Progress(*columns, console=console, transient=True, refresh_per_second=4)
    task, has_ended = progress.add_task(description, total=total, remaining=""), threading.Event()
    state, started_at = progress.tasks[0], monotonic()

    def advance(steps: float) -> None:
        progress.advance(task, steps)
        now = monotonic()
        remaining_s = min((now - started_at) * (total / state.completed - 1), ends_by - now)
        progress.update(task, remaining=f"about {_round_duration(remaining_s)} left")

    def log() -> None:
        while not has_ended.wait(LOG_INTERVAL_REAL_S):
            durations_s = {printable(name): monotonic() - started_at for name, started_at in activities()}
            slow = [
                f"; {name} has been running for {duration_s:,.0f} s"
                for name, duration_s in durations_s.items()
                if duration_s >= SLOW_REAL_S
            ]
            if slow or not has_bar:
                share = ", ".join(filter(None, [f"{state.percentage:.0f}%", state.fields["remaining"]]))
                console.print(f"{description}: {share}{''.join(slow)}")

    logger = threading.Thread(target=log, name="cutheal-sweep-progress", daemon=True)
    logger.start()
    try:
        with progress if has_bar else nullcontext():
            yield advance
    finally:
        has_ended.set()
        logger.join()


def _round_duration(duration_s: float) -> str:
    return f"{duration_s / 60:.0f} min" if duration_s > 90 else f"{max(5, 5 * round(duration_s / 5))} s"
