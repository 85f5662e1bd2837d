"""The roles that the nodes of a cluster report, and the leader that follows from them.

In a cluster with `cp=True`, a node's own claim is not enough. The leader is the claimant with the highest
term, and only if a majority of its members follows it. The terms of candidates are ignored, because an
isolated one may increment its term forever. Other programs report less, so their claims are only compared.
"""

from base64 import urlsafe_b64encode
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from hashlib import sha256
from typing import Any

from msgspec import convert

LEADER = "leader"


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftView:
    """One node's Raft state. Nodes appear under their names, or their addresses if not in the cluster.

    Args:
        state: `leader`, `follower` or `candidate`.
        leader: The leader that it knows of, which may be itself, or None.
        term: Its current term.
        members: The voting members, in ring order.
        commit_index: The index of the last log entry that it knows to be committed.
        applied_index: The index of the last entry that it has applied.
        problem: The reason why its Raft engine is not running, or "" if it is.
    """

    state: str
    leader: str | None
    term: int
    members: tuple[str, ...]
    commit_index: int
    applied_index: int
    problem: str = ""

    def __str__(self) -> str:
        follows = "" if self.state == LEADER else f" of {self.leader or 'no leader'}"
        text = f"raft {self.state}{follows} in term {self.term}, members {' '.join(self.members) or '-'}, "
        text += f"committed {self.commit_index}, applied {self.applied_index}"
        return text + (f"; {self.problem}" if self.problem else "")


RaftViews = Mapping[str, RaftView | str]
"""For each node's name, its Raft state, or the reason why that is unavailable."""


def raft_view(response: Mapping[str, Any], names: Mapping[str, str]) -> RaftView:
    """Parse the response to `GET /cutheal/raft`. `names` maps advertised addresses to the nodes' names."""
    view = convert(response, RaftView)
    members = tuple(names.get(member, member) for member in view.members)
    return replace(view, leader=view.leader and names.get(view.leader, view.leader), members=members)


def agreed_leader(views: RaftViews) -> str | None:
    """Return the leader's name, or None if no node claims leadership or too few follow it."""
    available = {name: view for name, view in views.items() if isinstance(view, RaftView)}
    claimants = [name for name, view in available.items() if view.state == LEADER]
    if not claimants:
        return None
    leader = max(claimants, key=lambda name: available[name].term)
    term, members = available[leader].term, available[leader].members
    supporters = {name for name, view in available.items() if view.leader == leader and view.term == term}
    return leader if len(supporters & set(members)) > len(members) // 2 else None


@dataclass(frozen=True, slots=True, kw_only=True)
class Claim:
    """What a node of any program says about its role.

    Args:
        is_leader: Whether it claims to be the leader.
        term: The term of the claim, if its log names one.
        follows: The node that it considers the leader, which may be itself, if its program reports that.
    """

    is_leader: bool
    term: int | None = None
    follows: str | None = None

    def __str__(self) -> str:
        follower = "not the leader" if self.follows is None else f"follows {self.follows}"
        role = "claims to lead" if self.is_leader else follower
        return role if self.term is None else f"{role} in term {self.term}"


Claims = Mapping[str, Claim | str]
"""For each node's name, its claim, or the reason why it has none."""


def claimed_leader(claims: Claims, cut_off: Collection[str] = ()) -> str | None:
    """Return the node that claims to lead, or None if none does or several cannot be told apart.

    A deposed leader often keeps its claim until it hears of its successor. So among several claimants, the
    highest term wins, then the most followers, and then a node that is not `cut_off` from the majority.
    """
    available = {name: claim for name, claim in claims.items() if isinstance(claim, Claim)}
    claimants = {name: claim for name, claim in available.items() if claim.is_leader}
    has_terms = all(claim.term is not None for claim in claimants.values())

    def rank(name: str) -> tuple[int, int, bool]:
        term = claimants[name].term if has_terms else None
        followers = sum(claim.follows == name for claim in available.values())
        return term or 0, followers, name not in cut_off

    best_rank = max(map(rank, claimants), default=None)
    best = [name for name in claimants if rank(name) == best_rank]
    return best[0] if len(best) == 1 else None


def describe_views(views: RaftViews | Claims) -> str:
    """Return one indented line for each node."""
    return "".join(f"\n  {name}: {view}" for name, view in views.items())


def cluster_secret(seed: int) -> str:
    """Derive the secret that a cluster's nodes share. It is already in the form of a Raft transport key."""
    return urlsafe_b64encode(sha256(str(seed).encode()).digest()).decode()
