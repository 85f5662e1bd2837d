"""The parts of a node that request handlers use."""

from collections.abc import Callable
from dataclasses import dataclass

from cutheal.nodecore.consistency.service_manager import ServiceManager
from cutheal.nodecore.core.raft.status import RaftStatus
from cutheal.nodecore.runtime.nonblocking import WouldBlock, this_thread

_MAX_INLINE_INSTANCES = 500
"""Encoding more instances than this takes several milliseconds, which is too long for the event loop."""


@dataclass(slots=True)
class Backend:
    """Gives handlers access to the node's data and state."""

    manager: ServiceManager
    """Executes the operations of clients and operators."""
    requests_in_flight: Callable[[], int] = lambda: 1
    """Returns how many requests the servers are handling, including the caller's."""
    raft_status: Callable[[], RaftStatus | None] = lambda: None
    """Returns the status of Raft for the monitoring routes, or None if the node runs without it."""


def offload_if_large(instance_count: int) -> None:
    """On the event loop, raise `WouldBlock` for a large response, so that a worker encodes it."""
    if instance_count > _MAX_INLINE_INSTANCES and not this_thread.may_block:
        raise WouldBlock
