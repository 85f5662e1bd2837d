"""Shows how far a sweep is: as a bar on a terminal, and as an occasional line in a log."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn

from cutheal.clock import monotonic

LOG_INTERVAL_REAL_S = 30.0
"""CI services stop a job that has been silent for some minutes."""


@contextmanager
def show_progress(console: Console, description: str, total: int) -> Iterator[Callable[[], None]]:
    """Yield a function that any thread can call to count one step."""
    if console.is_terminal and total:
        columns = (TextColumn(description), BarColumn(), MofNCompleteColumn(), TimeElapsedColumn())
        with Progress(*columns, console=console, transient=True, refresh_per_second=4) as progress:
            task = progress.add_task(description, total=total)
            yield lambda: progress.advance(task)
        return
    lock = threading.Lock()
    completed, logged_at = 0, monotonic()

    def advance() -> None:
        nonlocal completed, logged_at
        with lock:
            completed += 1
            if monotonic() - logged_at >= LOG_INTERVAL_REAL_S:
                logged_at = monotonic()
                console.print(f"{description}: {completed:,} of {total:,}")

    yield advance
