"""A single-node CP layer without Raft. It applies writes immediately, or fails them on request."""

import sys
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from cutheal.harness.nodecore_program.program import Nodecore
from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.protocol import Start
from cutheal.nodecore.consistency.protocol import ReadRequest, Response, WriteRequest
from cutheal.nodecore.consistency.service import EventSink, naming_groups

if TYPE_CHECKING:
    from cutheal.nodecore.raft.protocol import RaftProtocol as Protocol


class LocalCp:
    """Implements the part of `CPProtocol` that the client API uses."""

    def __init__(self, sink: EventSink) -> None:
        self.processors = {processor.group: processor for processor in naming_groups(sink)}
        self.written: list[WriteRequest] = []
        self.read: list[ReadRequest] = []
        self.failure: Exception | None = None

    def write_async(self, request: WriteRequest) -> Future[Response]:
        self.written.append(request)
        return self._done(lambda: self.processors[request.group].on_apply(request))

    def get_data_async(self, request: ReadRequest) -> Future[Response]:
        self.read.append(request)
        return self._done(lambda: self.processors[request.group].on_request(request))

    def _done(self, perform: Callable[[], Response]) -> Future[Response]:
        future: Future[Response] = Future()
        if self.failure is not None:
            future.set_exception(self.failure)
        else:
            future.set_result(perform())
        return future


# Variants of nodecore that violate a CP guarantee on purpose, to test that the checkers detect it.
#
# Each is a launcher entry point like `cutheal.nodecore.__main__:main`. `BrokenNodecore` selects one.

GIVEN_UP = "acknowledged and given up:"
"""The log marker for a write that was acknowledged but will never be applied."""


@dataclass(frozen=True, slots=True)
class BrokenNodecore(Nodecore):
    """nodecore with the bug that `broken` names: `acknowledges_early` or `reads_stale`."""

    broken: str = "reads_stale"

    def start(self, plan: NodePlan) -> Start:
        """Start nodecore through the faulty entry point."""
        return replace(Nodecore.start(self, plan), entry=f"{__name__}:{self.broken}")


def acknowledges_early(argv: Sequence[str]) -> int:
    """Run a node that acknowledges writes before a majority has them."""
    from cutheal.nodecore.consistency.protocol import Response  # noqa: PLC0415
    from cutheal.nodecore.raft.protocol import RaftProtocol  # noqa: PLC0415 - only the node's process needs it

    original = RaftProtocol.write_async

    def write_async(self: Protocol, request: WriteRequest) -> Future[Response]:
        original(self, request).add_done_callback(lambda late: _log_if_lost(late, request))
        early: Future[Response] = Future()
        early.set_result(Response(success=True))
        return early

    RaftProtocol.write_async = write_async  # type: ignore[method-assign]
    return _run(argv)


def reads_stale(argv: Sequence[str]) -> int:
    """Run a node that serves linearizable reads from its local state."""
    from cutheal.nodecore.core.model.operations import Consistency  # noqa: PLC0415
    from cutheal.nodecore.raft.protocol import RaftProtocol  # noqa: PLC0415

    original = RaftProtocol.get_data_async

    def get_data_async(self: Protocol, request: ReadRequest) -> Future[Response]:
        return original(self, replace(request, consistency=Consistency.STALE))

    RaftProtocol.get_data_async = get_data_async  # type: ignore[method-assign]
    return _run(argv)


def _log_if_lost(late: Future[Response], request: WriteRequest) -> None:
    """Log an acknowledged write that failed to commit."""
    if late.exception() is not None:
        sys.stderr.write(f"{GIVEN_UP} {request}\n")


def _run(argv: Sequence[str]) -> int:
    from cutheal.nodecore.__main__ import main  # noqa: PLC0415

    return main(argv)
