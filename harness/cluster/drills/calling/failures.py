"""Decides from its result or its exception whether a call has failed."""

from contextlib import suppress

from cutheal.harness.cluster.drills.verdict.observations import Failure
from cutheal.harness.http.request_count import RequestCount
from cutheal.harness.programs.rejections import rejection_of
from cutheal.output.excerpt import excerpt

MESSAGE_CHARS_MAX = 200
FIRST_ERROR_STATUS = 400


def failure_of(result: object) -> Failure | None:
    """Return the failure that a result reports: False, an exception, an HTTP error or an exit status."""
    if isinstance(result, BaseException):
        return raised(result)
    for name in ("status_code", "status"):
        if isinstance(status := _attribute(result, name), int) and status >= FIRST_ERROR_STATUS:
            return Failure(f"status {status}", f"returned status {status}")
    if isinstance(status := _attribute(result, "returncode"), int) and status:
        return Failure(f"exit status {status}", f"returned exit status {status}")
    return Failure("False", "returned False") if result is False else None


def rejected(result: object, requests: RequestCount) -> Failure | None:
    """Return the failure of a call whose last request was not performed, as when it led to a login page."""
    if rejection := rejection_of(result, requests):
        return Failure(
            f"status {rejection.status}", f"got {excerpt(rejection.description, MESSAGE_CHARS_MAX)}"
        )
    return None


def _attribute(result: object, name: str) -> object:
    """The handle of a job may query a server for its status. The job is accepted even if that fails."""
    with suppress(Exception):
        return getattr(result, name)
    return None


def raised(error: BaseException) -> Failure:
    """Return an exception as a failure. If it hides the message of its cause, show that too."""
    text, cause = f"raised {_describe(error)}", error.__cause__
    if cause is not None and _first_line(cause) not in str(error):
        text += f" (caused by {_describe(cause)})"
    return Failure(type(error).__name__, text)


def _describe(error: BaseException) -> str:
    name, message = type(error).__name__, excerpt(_first_line(error), MESSAGE_CHARS_MAX)
    return f"{name}: {message}" if message else name


def _first_line(error: BaseException) -> str:
    return str(error).strip().partition("\n")[0]
