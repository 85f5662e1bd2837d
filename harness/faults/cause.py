"""Says why a fault is being injected, so that histories and reports can show that with the fault."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_CAUSE: ContextVar[str | None] = ContextVar("cause", default=None)
_IS_MAINTENANCE: ContextVar[bool] = ContextVar("is_maintenance", default=False)


@contextmanager
def caused_by(cause: str) -> Iterator[None]:
    """Attach a clause such as "when s1 logged 'elected'" to the faults that this thread injects."""
    token = _CAUSE.set(cause)
    try:
        yield
    finally:
        _CAUSE.reset(token)


def current_cause() -> str | None:
    """Return the cause of the fault that this thread is injecting, or None if no event has triggered it."""
    return _CAUSE.get()


def with_cause(description: str) -> str:
    """Return the description of a fault that is being injected, followed by its cause if it has one."""
    cause = current_cause()
    return description if cause is None else f"{description} {cause}"


@contextmanager
def maintenance() -> Iterator[None]:
    """Mark the nodes that this thread stops as cutheal's own work, such as the rebuild of a standby."""
    token = _IS_MAINTENANCE.set(True)
    try:
        yield
    finally:
        _IS_MAINTENANCE.reset(token)


def in_maintenance() -> bool:
    """Return whether this thread is operating a system, so that what it does is no fault of the test."""
    return _IS_MAINTENANCE.get()
