"""The Raft state that nodecore's nodes report, and the leader that follows from it.

A node's own claim is not enough. The leader is the claimant with the highest term, and only if a majority of
its members follows it. The terms of candidates are ignored, because an isolated one may increment its term
forever.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from msgspec import convert

from cutheal.harness.http.client import ApiError, Unreachable
from cutheal.harness.programs.protocol import Observed

LEADER = "leader"


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftView:
    """One node's Raft state. Nodes appear under their names, or their addresses if not in the cluster.

    Example:
        cluster.wait_until(lambda: s1.raft.leader, "s2", within_s=60)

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


def read_raft(node: Observed) -> RaftView:
    """Query a node for its Raft state."""
    __tracebackhide__ = True
    plan = node.plan
    names_by_link = {str(link): name for name, link in plan.links.items()}
    names = {plan.client_address: plan.name} | {address: names_by_link[link] for address, link in plan.dial}
    return raft_view(node.api.raft(), names)


def raft_or_reason(node: Observed) -> RaftView | str:
    """Return a node's Raft state, or the reason why it has not reported any."""
    try:
        return read_raft(node)
    except (ApiError, Unreachable) as error:
        return str(error) or type(error).__name__
