"""Errors that keep a Raft member from using its data directory. Retrying does not help with them."""

from cutheal.outcomes.errors import CuthealError


class UnreadableData(CuthealError):
    """A file is corrupt or unreadable. A member that started without it could forget a vote or a write."""


class WrongMember(UnreadableData):
    """A data directory belongs to another member, whose log and votes this member must not use."""

    def __init__(self, owner: str, address: str) -> None:
        super().__init__(
            f"this data directory belongs to {owner}, not to {address}: "
            "start the node with its original address, or give it a new data directory"
        )
