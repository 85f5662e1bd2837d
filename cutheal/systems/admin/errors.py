"""The ways in which a request to a server fails."""

from cutheal import ApiError, CuthealError, Unreachable


class ServerError(CuthealError):
    """A server has refused a request of `node.api`, or its command-line tool has failed.

    Example:
        with pytest.raises(ServerError):
            replica.api.call("SET", "color", "red")
    """


NO_ANSWER = (ServerError, ApiError, Unreachable, OSError)
"""The errors after which a wait tries again."""
