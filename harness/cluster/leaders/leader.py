"""The roles that the nodes of a cluster claim, and the leader that follows from them."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass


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


def claimed_leader(
    claims: Claims, cut_off: Collection[str] = (), deposed: Collection[str] = ()
) -> str | None:
    """Return the node that claims to lead, or None if none does or several cannot be told apart.

    A deposed leader often keeps its claim until it hears of its successor. So among several claimants, the
    highest term wins, then the most followers, then a node that is not `cut_off` from the majority, and then
    one that no failover has `deposed`.
    """
    available = {name: claim for name, claim in claims.items() if isinstance(claim, Claim)}
    claimants = {name: claim for name, claim in available.items() if claim.is_leader}
    has_terms = all(claim.term is not None for claim in claimants.values())

    def rank(name: str) -> tuple[int, int, bool, bool]:
        term = claimants[name].term if has_terms else None
        followers = sum(claim.follows == name for claim in available.values())
        return term or 0, followers, name not in cut_off, name not in deposed

    best_rank = max(map(rank, claimants), default=None)
    best = [name for name in claimants if rank(name) == best_rank]
    return best[0] if len(best) == 1 else None


def describe_views(views: Mapping[str, object]) -> str:
    """Return one indented line for each node."""
    return "".join(f"\n  {name}: {view}" for name, view in views.items())
