"""Membership changes in a running Raft group (R16)."""

from dataclasses import replace
from pathlib import Path

import pytest

from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.nodecore.core.raft.status import RaftRole
from cutheal.nodecore.errors import NoLeader
from tests.nodecore.runtime.raft_members import TIMEOUT_S, Member, joining, leader_of, members, start


def wait_for_members(group: list[Member], expected: set[str]) -> None:
    wait_for(
        "the same members everywhere",
        lambda: [set(member.protocol.status().members) for member in group],
        lambda seen: all(view == expected for view in seen),
        TIMEOUT_S,
    )


def set_members(group: list[Member], desired: list[str]) -> None:
    for member in group:
        member.protocol.member_change(desired)


@pytest.mark.requirement("R16", "R3")
def test_new_member_catches_up_and_then_counts_toward_the_majority(tmp_path: Path) -> None:
    """It receives the snapshot and the log as a learner, and later replaces a member that has stopped."""
    with Reservations() as ports, members(2, tmp_path, compact_entries=10) as group:
        leader_of(group)
        for number in range(15):
            group[0].put(f"k{number}", number)
        newcomer = joining(group, ports.reserve(1)[0], tmp_path)
        group.append(newcomer)
        addresses = [member.config.address for member in group]
        assert newcomer.protocol.status().role is RaftRole.FOLLOWER
        set_members(group, addresses)
        wait_for_members(group, set(addresses))
        assert newcomer.get("k14") == 14
        group.pop(0).protocol.shutdown()
        leader_of(group)
        group[0].put("k", 1)
        assert newcomer.get("k") == 1
        set_members(group, addresses[1:])
        wait_for_members(group, set(addresses[1:]))


@pytest.mark.requirement("R16")
def test_member_that_was_not_added_does_not_count_toward_a_majority() -> None:
    """Otherwise, it could form a second majority with a member that has lost contact with the others."""
    with Reservations() as ports, members(2) as group:
        leader = leader_of(group)
        newcomer = joining(group, ports.reserve(1)[0])
        group.append(newcomer)
        other = next(member for member in group[:2] if member is not leader)
        leader.protocol.shutdown()
        wait_for("no leader", lambda: other.protocol.status().leader, lambda seen: seen is None, TIMEOUT_S)
        assert newcomer.protocol.status().term == 0
        assert not newcomer.leads()


@pytest.mark.requirement("R16")
def test_removed_leader_transfers_its_leadership() -> None:
    with members(3) as group:
        first = leader_of(group)
        rest = [member for member in group if member is not first]
        set_members(group, [member.config.address for member in rest])
        wait_for_members(rest, {member.config.address for member in rest})
        assert leader_of(rest) in rest


@pytest.mark.requirement("R16", "R3")
def test_stored_configuration_overrides_the_configured_members(tmp_path: Path) -> None:
    """A member that restarts with only itself configured must not commit writes alone."""
    with members(3, tmp_path) as group:
        first = leader_of(group)
        addresses = [member.config.address for member in group]
        set_members(group, [first.config.address])
        wait_for_members([first], {first.config.address})
        first.put("k", 1)
        set_members(group, addresses)
        wait_for_members([first], set(addresses))
        leader_of(group)
        for member in group:
            member.protocol.shutdown()
        group[group.index(first)] = restarted = start(replace(first.config, members=(first.config.address,)))
        with pytest.raises(NoLeader):
            restarted.try_to_put("k", 2)
        assert set(restarted.protocol.status().members) == set(addresses)


@pytest.mark.requirement("R16", "R3")
def test_unreachable_node_is_not_added() -> None:
    """It would raise the majority without ever responding."""
    with Reservations() as ports, members(1) as group:
        leader_of(group)
        (unreachable,) = ports.reserve(1)
        group[0].protocol.dial({unreachable: unreachable})
        set_members(group, [group[0].config.address, unreachable])
        group[0].put("k", 1)
        assert group[0].protocol.status().members == (group[0].config.address,)
