"""Names the event that has triggered a fault, so that histories and reports can show it with the fault."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_CAUSE: ContextVar[str | None] = ContextVar("cause", default=None)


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
