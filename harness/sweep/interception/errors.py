"""The error that interception raises."""

from cutheal.outcomes.errors import CuthealError


class InterceptionUnavailable(CuthealError):
    """Connections cannot be intercepted on this machine. The message is one line, and names the cause."""
