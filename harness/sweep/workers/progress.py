"""Shows how far a sweep is: as a bar on a terminal, and as an occasional line in a log."""

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from typing import NamedTuple

from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn

from cutheal.clock import monotonic
from cutheal.excerpt import printable

LOG_INTERVAL_REAL_S = 30.0
"""CI services stop a job that has been silent for some minutes."""

SLOW_REAL_S = 15.0
"""A test that has been running for this long is named, since it may hang."""


class Activity(NamedTuple):
    """What a worker is doing, such as the node ID of a test."""

    name: str
    started_at: float


@contextmanager
def show_progress(
    console: Console, description: str, total: int, activities: Callable[[], Sequence[Activity]]
) -> Iterator[Callable[[], None]]:
    """Yield a function that any thread can call to count one step."""
    columns = (TextColumn(description), BarColumn(), MofNCompleteColumn(), TimeElapsedColumn())
    has_bar = console.is_terminal and total > 0
    progress = Progress(*columns, console=console, transient=True, refresh_per_second=4)
    task, has_ended = progress.add_task(description, total=total), threading.Event()

    def log() -> None:
        while not has_ended.wait(LOG_INTERVAL_REAL_S):
            durations_s = {printable(name): monotonic() - started_at for name, started_at in activities()}
            slow = [
                f"; {name} has been running for {duration_s:,.0f} s"
                for name, duration_s in durations_s.items()
                if duration_s >= SLOW_REAL_S
            ]
            if slow or not has_bar:
                console.print(
                    f"{description}: {progress.tasks[0].completed:,.0f} of {total:,}{''.join(slow)}"
                )

    logger = threading.Thread(target=log, name="cutheal-sweep-progress", daemon=True)
    logger.start()
    try:
        with progress if has_bar else nullcontext():
            yield lambda: progress.advance(task)
    finally:
        has_ended.set()
        logger.join()
