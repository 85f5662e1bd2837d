"""The functions in an `ExternalProgram`. If one raises, a note on the exception says what it was given."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from cutheal.execution.coroutines import SyncWrapper
from cutheal.outcomes.errors import CuthealError

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

_CLIENT = "the node's client ({}), not with the node"

ARGUMENTS = {
    "ready": _CLIENT,
    "data": _CLIENT,
    "digest": _CLIENT,
    "members": _CLIENT,
    "reset": _CLIENT,
    "leader": _CLIENT,
    "connect": "the node's plan ({})",
    "probe": "a pair of a host and a port ({})",
    "form": "the cluster and a list of its nodes ({})",
}
"""What each function receives, by the keyword under which the user passes it. `{}` stands for the types."""


@dataclass(frozen=True, slots=True)
class Callback(SyncWrapper):
    """A function or coroutine function that was passed as `keyword=`."""

    keyword: str = field(compare=False)

    def __call__(self, *arguments: object) -> Any:
        """Call the function, and wait for its result."""
        try:
            return SyncWrapper.__call__(self, *arguments)
        except CuthealError, OSError:  # The function has understood its argument, and a request has failed.
            raise
        except Exception as error:
            types = ", ".join(type(argument).__name__ for argument in arguments)
            error.add_note(f"{self.keyword}= was called with {ARGUMENTS[self.keyword].format(types)}")
            raise


def as_callback(function: Callable[..., Any], keyword: str) -> Callback:
    """Wrap a function once, even if it comes from another program, as with `dataclasses.replace`."""
    return Callback(function.function if isinstance(function, SyncWrapper) else function, keyword)
