"""The status that a node reports about its Raft member.

Section and figure numbers refer to Ongaro's dissertation on Raft.
"""

from enum import StrEnum

from msgspec import Struct, field


class RaftRole(StrEnum):
    """The three states of a Raft member (section 3.3). A member in the PreVote phase is a candidate."""

    FOLLOWER = "follower"
    CANDIDATE = "candidate"
    LEADER = "leader"


class RaftStatus(Struct, frozen=True, kw_only=True):
    """The response to `GET /cutheal/raft`.

    It is one node's view at one moment, so two nodes can both report that they lead, in different terms.
    """

    role: RaftRole = field(default=RaftRole.FOLLOWER, name="state")
    leader: str | None = None
    """The advertised address of the leader, or None if this node knows no leader."""
    term: int = 0
    members: tuple[str, ...] = ()
    """The sorted advertised addresses of the latest configuration."""
    commit_index: int = 0
    applied_index: int = 0
    last_index: int = 0
    """The index of the last entry in its log, which may not be committed yet."""
    problem: str = ""
    """Why Raft is not running or is refusing writes on this node. Empty if it is healthy."""
