"""The errors that a node returns to its clients, each with its HTTP status."""

from typing import ClassVar

from cutheal.outcomes.errors import CuthealError


class NodeError(CuthealError):
    """A request has failed. `definite` is True if it certainly had no effect."""

    status: ClassVar[int] = 500
    definite: ClassVar[bool] = True


class BadRequest(NodeError):
    """The request is invalid. The message names the parameter, the expected value and the actual one."""

    status = 400


class Malformed(BadRequest):
    """A message cannot be decoded."""


class Forbidden(NodeError):
    """A peer call lacks the cluster's identity header."""

    status = 403


class NotFound(NodeError):
    """The service or instance does not exist on this node."""

    status = 404


class NotImplementedYet(NodeError):
    """The request needs the CP protocol, but the node was started without it."""

    status = 501


class Unavailable(NodeError):
    """The node cannot serve the request now. Retry later, or try another node."""

    status = 503


class NotLoaded(Unavailable):
    """The node has not loaded its data yet, so it cannot serve clients (R14)."""


class Overloaded(Unavailable):
    """Too many requests are waiting for a forward or for the CP protocol."""


class NoLeader(Unavailable):
    """No leader accepted the request, so nothing was written."""


class DiskFull(Unavailable):
    """The disk of the contacted member or of the leader has no space for the log."""


class OutcomeUnknown(Unavailable):
    """The request was passed on but not confirmed. It may have taken effect, or may still do so."""

    definite = False
