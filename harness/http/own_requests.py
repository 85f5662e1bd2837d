"""Records the requests that a test itself sends through `node.api`, for the report of a failure.

cutheal cannot see inside an arbitrary client, so it records the line of the test that used it. For an
`HttpClient`, it also records each request's path, duration and status. Query strings, headers and bodies are
left out, because they may contain credentials.
"""

import sys
import threading
from collections import deque
from dataclasses import dataclass
from types import FrameType

from cutheal.execution.clock import monotonic_ns

MAX_REQUESTS = 2_000
"""How many of the latest requests are kept for each node."""

REPEAT_WITHIN_NS = 200_000_000
"""Equal requests that follow each other within this time, as those of a polling wait do, share one entry."""

_OUR_PACKAGE = "cutheal."
_OBSERVER_MODULES = (
    "cutheal.harness.programs.",
    "cutheal.harness.cluster.leaders.leader_finder",
    "cutheal.harness.cluster.snapshot",
    "cutheal.harness.cluster.systems.",
)
"""The modules from which cutheal itself queries nodes, often through functions of the user's program."""

_NODE_MODULE = "cutheal.harness.cluster.nodes.node"


@dataclass(slots=True, kw_only=True)
class OwnRequest:
    """One use of `node.api`, or a run of equal ones. Times are CLOCK_MONOTONIC."""

    since_ns: int
    until_ns: int
    file: str
    line: int
    request: str | None = None
    """The HTTP method and path."""
    response: str | None = None
    """The HTTP status, or why there was none."""
    has_failed: bool = False
    count: int = 1

    def repeats(self, earlier: OwnRequest) -> bool:
        """Return whether this is the same request as an earlier one, and follows it closely."""
        is_same_line = (self.file, self.line) == (earlier.file, earlier.line)
        is_same_exchange = (self.request, self.response) == (earlier.request, earlier.response)
        return is_same_line and is_same_exchange and self.since_ns - earlier.until_ns < REPEAT_WITHIN_NS


class OwnRequests:
    """The latest requests of a test to one node. It is safe to use from several threads."""

    def __init__(self) -> None:
        self._entries: deque[OwnRequest] = deque(maxlen=MAX_REQUESTS)
        self._lock = threading.Lock()

    def record(
        self,
        since_ns: int,
        request: str | None = None,
        response: str | None = None,
        *,
        has_failed: bool = False,
    ) -> None:
        """Record a request that ends now, unless it is cutheal's own. `Node` or `HttpClient` calls this."""
        frame = _frame_of_test(sys._getframe(2))  # noqa: SLF001 - `inspect.stack` would read every file
        if frame is None:
            return
        entry = OwnRequest(
            since_ns=since_ns,
            until_ns=monotonic_ns(),
            file=frame.f_code.co_filename,
            line=frame.f_lineno,
            request=request,
            response=response,
            has_failed=has_failed,
        )
        with self._lock:
            if self._entries and entry.repeats(self._entries[-1]):
                self._entries[-1].until_ns = entry.until_ns
                self._entries[-1].count += 1
            else:
                self._entries.append(entry)

    def since(self, time_ns: int) -> list[OwnRequest]:
        """Return the requests that ended at or after a time."""
        with self._lock:
            return [entry for entry in self._entries if entry.until_ns >= time_ns]

    def clear(self) -> None:
        """Discard all requests."""
        with self._lock:
            self._entries.clear()


def _frame_of_test(frame: FrameType | None) -> FrameType | None:
    """Return the frame of the test function on this stack, or else the innermost frame that is not ours.

    The result is None if cutheal made the request in order to observe the node.
    """
    innermost = None
    while frame is not None:
        module = str(frame.f_globals.get("__name__"))
        if module.startswith(_OBSERVER_MODULES) or module == _NODE_MODULE:
            return None
        if not module.startswith(_OUR_PACKAGE):
            if frame.f_code.co_name.startswith("test"):
                return frame
            innermost = innermost or frame
        frame = frame.f_back
    return innermost
