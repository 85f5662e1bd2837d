"""The leader is derived from the reports of a majority, never from its own claim alone."""

from dataclasses import replace

import pytest

from cutheal.harness.cluster.leaders.leader import Claim, claimed_leader, describe_views
from cutheal.harness.nodecore_program.raft import RaftView, agreed_leader, raft_view

FOLLOWER = RaftView(
    state="follower", leader="s1", term=3, members=("s1", "s2", "s3"), commit_index=7, applied_index=7
)
LEADER = replace(FOLLOWER, state="leader")
CANDIDATE = replace(FOLLOWER, state="candidate", leader=None, term=9)
OLD_LEADER = replace(LEADER, leader="s3", term=2)


VIEWS: dict[str, tuple[dict[str, RaftView | str], str | None]] = {
    "all agree": ({"s1": LEADER, "s2": FOLLOWER, "s3": FOLLOWER}, "s1"),
    "one node is not queried": ({"s1": LEADER, "s2": FOLLOWER}, "s1"),
    "a deposed leader is isolated": ({"s1": LEADER, "s2": FOLLOWER, "s3": OLD_LEADER}, "s1"),
    "an isolated candidate has a higher term": ({"s1": LEADER, "s2": FOLLOWER, "s3": CANDIDATE}, "s1"),
    "no followers": ({"s1": LEADER, "s2": "no answer", "s3": CANDIDATE}, None),
    "the follower is in another term": ({"s1": LEADER, "s2": replace(FOLLOWER, term=2)}, None),
    "no node claims leadership": ({"s1": FOLLOWER, "s2": FOLLOWER, "s3": "no answer"}, None),
    "a single node": ({"s1": replace(LEADER, members=("s1",))}, "s1"),
    "no nodes": ({}, None),
}


@pytest.mark.parametrize(("views", "leader"), VIEWS.values(), ids=VIEWS)
def test_leader_needs_a_majority_of_its_members(views: dict[str, RaftView | str], leader: str | None) -> None:
    assert agreed_leader(views) == leader


def test_views_show_nodes_by_name_and_unknown_members_by_address() -> None:
    response = {"state": "follower", "leader": "h:2", "term": 3, "members": ["h:1", "h:2", "h:3"]}
    view = raft_view(response | {"commit_index": 7, "applied_index": 6}, {"h:1": "s1", "h:2": "s2"})
    assert describe_views({"s1": view, "s2": "no answer"}) == (
        "\n  s1: raft follower of s2 in term 3, members s1 s2 h:3, committed 7, applied 6\n  s2: no answer"
    )


LEADS = Claim(is_leader=True)
FOLLOWS = Claim(is_leader=False)

CLAIMS: dict[str, tuple[dict[str, Claim | str], list[str], str | None]] = {
    "one claimant": ({"s1": FOLLOWS, "s2": LEADS, "s3": "paused"}, [], "s2"),
    "the only claimant is cut off": ({"s1": LEADS, "s2": FOLLOWS}, ["s1"], "s1"),
    "no claimant": ({"s1": FOLLOWS, "s2": "killed"}, [], None),
    "two equal claimants": ({"s1": LEADS, "s2": LEADS}, [], None),
    "one of two is cut off": ({"s1": LEADS, "s2": LEADS}, ["s1"], "s2"),
    "the higher term is cut off": (
        {"s1": replace(LEADS, term=10), "s2": replace(LEADS, term=9)},
        ["s1"],
        "s1",
    ),
    "only one has a term": ({"s1": replace(LEADS, term=2), "s2": LEADS}, [], None),
    "one of two has a follower": (
        {
            "s1": replace(LEADS, follows="s1"),
            "s2": replace(LEADS, follows="s2"),
            "s3": replace(FOLLOWS, follows="s2"),
        },
        [],
        "s2",
    ),
    "followers name a dead node": ({"s1": "killed", "s2": replace(FOLLOWS, follows="s1")}, [], None),
}


@pytest.mark.parametrize(("claims", "cut_off", "leader"), CLAIMS.values(), ids=CLAIMS)
def test_claims_are_ranked_by_term_followers_and_reachability(
    claims: dict[str, Claim | str], cut_off: list[str], leader: str | None
) -> None:
    assert claimed_leader(claims, cut_off) == leader
