"""Decides from its result or its exception whether a call has failed."""

from cutheal.excerpt import excerpt
from cutheal.harness.cluster.drills.verdict.observations import Failure

MESSAGE_CHARS_MAX = 200
FIRST_ERROR_STATUS = 400


def failure_of(result: object) -> Failure | None:
    """Return the failure that a result reports: False, an exception, an HTTP error or an exit status."""
    if isinstance(result, BaseException):
        return raised(result)
    for name in ("status_code", "status"):
        if isinstance(status := getattr(result, name, None), int) and status >= FIRST_ERROR_STATUS:
            return Failure(f"status {status}", f"returned status {status}")
    if isinstance(status := getattr(result, "returncode", None), int) and status:
        return Failure(f"exit status {status}", f"returned exit status {status}")
    return Failure("False", "returned False") if result is False else None


def raised(error: BaseException) -> Failure:
    """Return an exception as a failure."""
    name, message = type(error).__name__, excerpt(str(error).strip().partition("\n")[0], MESSAGE_CHARS_MAX)
    return Failure(name, f"raised {name}: {message}" if message else f"raised {name}")
