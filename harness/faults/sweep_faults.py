"""The faults that a sweep injects into one request of a client."""

from enum import StrEnum


class SweepFault(StrEnum):
    """What happens to the one request that a run targets. The values are stored in reports and fault IDs."""

    LOSE_REQUEST = "lose_request"
    """The request never reaches the server, and the client gets a reset."""
    LOSE_REPLY = "lose_reply"
    """The server executes the request, and the client gets a reset instead of the reply."""
    HALF_OPEN = "half_open"
    """The server executes the request, and the connection stays silent. New connections work."""
    LATE_REPLY = "late_reply"
    """The reply arrives only after the client has stopped waiting for it."""
    DEAD_CONNECTION = "dead_connection"
    """The server has closed the pooled connections while they were idle."""
    REFUSE = "refuse"
    """A short outage begins: the project's connections to the server are reset, and new ones are refused."""
    REFUSE_ONCE = "refuse_once"
    """One attempt to connect is refused."""
    RESPOND_503 = "respond_503"
    """The request and its repeats get Service Unavailable for a short time, and never reach the server."""
    RESPOND_429 = "respond_429"
    """Likewise, but they get Too Many Requests, with a `Retry-After` header."""

    @property
    def spelling(self) -> str:
        """The arguments that name the fault in a mark, and on a link if a link has it too."""
        name, has_reset = _SPELLINGS.get(self, (self.value, False))
        return f'"{name}", reset=True' if has_reset else f'"{name}"'

    @classmethod
    def parse(cls, name: object, *, reset: bool) -> SweepFault:
        """Return the fault that a mark names. Raises ValueError."""
        spellings = {_SPELLINGS.get(fault, (fault.value, False)): fault for fault in cls}
        spellings["lose_requests", True] = cls.LOSE_REQUEST  # On a link, this is the same as "reset".
        if not isinstance(name, str) or (name, reset) not in spellings:
            known = "; ".join(fault.spelling for fault in cls)
            raise ValueError(f"expected one of {known}; got {name!r}{', reset=True' if reset else ''}")
        return spellings[name, reset]


_SPELLINGS = {
    SweepFault.LOSE_REQUEST: ("reset", False),
    SweepFault.LOSE_REPLY: ("lose_replies", True),
    SweepFault.HALF_OPEN: ("lose_replies", False),
}
"""The cut that does the same to one request on a link, and whether it needs `reset=True`."""

ERROR_STATUSES = (SweepFault.RESPOND_503, SweepFault.RESPOND_429)
IN_PROCESS_FAULTS = (SweepFault.LOSE_REQUEST, SweepFault.LOSE_REPLY, *ERROR_STATUSES)
"""The faults that can also be injected inside the process."""
