"""The node as request handlers see it: a blocking facade over the core and the CP (Raft) protocol."""

import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

from cutheal.nodecore.config import NodeConfig
from cutheal.nodecore.consistency import protocol, service
from cutheal.nodecore.core.model import answers, commands, events
from cutheal.nodecore.core.model.operations import ClientOperation, CpCompleted
from cutheal.nodecore.core.raft.status import RaftStatus
from cutheal.nodecore.errors import NodeError, OutcomeUnknown, Overloaded
from cutheal.nodecore.runtime.driver import Runtime
from cutheal.nodecore.runtime.inbox import result_within
from cutheal.nodecore.runtime.nonblocking import WouldBlock, this_thread

CpProtocol = protocol.CPProtocol[NodeConfig, protocol.CPRequestProcessor]

_REPLY_TIMEOUT_S = 30.0
"""A safety net in wall-clock seconds. A forward times out after 2 scaled seconds, so only a bug hits it."""

_MAX_INLINE_INSTANCES = 500
"""Encoding more instances than this takes several milliseconds, which is too long for the event loop."""

_Reply = TypeVar("_Reply")


class Backend:
    """Executes client operations, and gives access to the state of the node.

    At most `cp_waiting_max` requests wait for CP at a time (a bulkhead), so clients of ephemeral instances
    are unaffected when Raft has no majority. Every wait has a timeout and holds no lock.

    Args:
        runtime: The running core.
        requests_in_flight: Returns how many requests the servers are handling, including the caller's.
        raft_status: Returns the status of Raft, or None if the node runs without CP.
        cp: The CP protocol, or None.
    """

    def __init__(
        self,
        runtime: Runtime,
        requests_in_flight: Callable[[], int] = lambda: 1,
        raft_status: Callable[[], RaftStatus | None] = lambda: None,
        cp: CpProtocol | None = None,
    ) -> None:
        self.runtime = runtime
        self.requests_in_flight = requests_in_flight
        self.raft_status = raft_status
        self._cp = cp
        self._cp_slots = threading.BoundedSemaphore(runtime.config.limits.cp_waiting_max)

    def execute(
        self, operation: ClientOperation, forwarded_by: events.Forwarder | None = None
    ) -> answers.Answer:
        """Execute an operation on the core, and also on CP if the core requires it.

        Args:
            operation: The operation to execute.
            forwarded_by: The peer that forwarded it, or None if it comes directly from a client.

        Raises:
            NodeError: The operation failed, or its outcome is indeterminate.
            WouldBlock: This thread must not block, so the operation was not executed.
        """
        answer = wait_for_reply(self.runtime.submit(operation, forwarded_by))
        if not isinstance(answer, answers.CpRequired):
            return answer
        if not this_thread.may_block:
            raise WouldBlock
        response = self._call_cp(answer)
        if not response.success:
            return answers.RefusedAnswer(response.status, response.error_message)
        try:
            completion = CpCompleted(answer.operation, service.record_from_response(response))
            return wait_for_reply(self.runtime.submit(completion))
        except NodeError as error:
            message = f"CP accepted the request, but this node could not complete it: {error}"
            raise OutcomeUnknown(message) from error

    def _call_cp(self, required: answers.CpRequired) -> protocol.Response:
        if self._cp is None:
            raise TypeError(f"the core requires CP for {required.request}, but this node runs without CP")
        if not self._cp_slots.acquire(blocking=False):
            limit = self.runtime.config.limits.cp_waiting_max
            raise Overloaded(
                f"{limit} requests are already waiting for CP; this one had no effect, so retry it"
            )
        try:
            if isinstance(required.request, commands.Query):
                read = protocol.ReadRequest(group=required.request.group, key=required.request.key)
                return wait_for_reply(self._cp.get_data_async(read))
            return wait_for_reply(self._cp.write_async(required.request))
        finally:
            self._cp_slots.release()


def wait_for_reply(future: Future[_Reply]) -> _Reply:
    """Return the result of a submission.

    Raises:
        OutcomeUnknown: No reply arrived in time.
        NodeError: The submission failed.
    """
    try:
        return result_within(future, _REPLY_TIMEOUT_S)
    except TimeoutError as error:
        message = f"no reply within {_REPLY_TIMEOUT_S:.0f} s; the request may or may not have taken effect"
        raise OutcomeUnknown(message) from error


def offload_if_large(instance_count: int) -> None:
    """On the event loop, raise `WouldBlock` for a large response, so that a worker encodes it."""
    if instance_count > _MAX_INLINE_INSTANCES and not this_thread.may_block:
        raise WouldBlock
