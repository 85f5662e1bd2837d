"""Scripted scenarios from the dissertation, on real members with real data directories.

Unlike the random simulation, these tests use a network in which every message takes exactly one step.
"""

import itertools
import random
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import pytest
from msgspec.structs import replace

from cutheal.nodecore.config import Limits, Timings
from cutheal.nodecore.core.model.events import Tick
from cutheal.nodecore.core.raft import effects
from cutheal.nodecore.core.raft.events import (
    ClientRequests,
    MessageReceived,
    RaftEvent,
    SetMembers,
    SnapshotSaved,
    TransferLeadership,
)
from cutheal.nodecore.core.raft.member import Raft
from cutheal.nodecore.core.raft.messages import AppendEntries, InstallSnapshot
from cutheal.nodecore.core.raft.persistent_state import LogEntry, PersistentState, Snapshot
from cutheal.nodecore.core.raft.status import RaftRole
from cutheal.nodecore.raft.file_system import OsFileSystem
from cutheal.nodecore.raft.storage import DataDirectory, open_data_directory

pytestmark = pytest.mark.requirement("R3")

STEP_S = 0.01
TIMINGS = Timings()


class Group:
    """Members with one-letter addresses, whose state machine is the list of applied commands."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._rng = random.Random(1)
        self._ids = itertools.count(1)
        self._now = 0.0
        self._initial_members: Sequence[str] = ()
        self._in_flight: list[tuple[str, MessageReceived]] = []
        self._storage: dict[str, DataDirectory] = {}
        self.members: dict[str, Raft] = {}
        self.applied: dict[str, list[str]] = {}
        self.acknowledged: list[str] = []
        self.transfer_errors: list[str | None] = []
        self.delivers: Callable[[str, str], bool] = lambda _source, _target: True
        self.dies_after: Callable[[str, effects.RaftEffect], bool] = lambda _name, _effect: False

    def boot(self, names: str) -> tuple[str, list[str]]:
        """Start the initial members, and return the leader and the followers."""
        self._initial_members = names
        for name in names:
            self.start(name)
        self.run(15)
        (leader,) = self.leaders()
        return leader, [name for name in names if name != leader]

    def start(self, name: str) -> None:
        self._storage[name], stored = open_data_directory(
            OsFileSystem(sync=False), self._directory / name, name
        )
        members = self._initial_members if name in self._initial_members else ()
        limits = Limits(raft_compact_entries=20)
        origin = f"process {next(self._ids)}"
        self.members[name] = Raft(name, stored, members, TIMINGS, limits, self._rng.uniform, origin)
        self.applied[name] = []
        self.handle(name, Tick())

    def kill(self, name: str) -> None:
        del self.members[name]
        self._storage.pop(name).close()

    def heal(self) -> None:
        self.delivers = lambda _source, _target: True

    def leaders(self) -> list[str]:
        return [name for name, raft in self.members.items() if raft.state.role is RaftRole.LEADER]

    def write(self, name: str, command: str = "write") -> None:
        self.handle(name, ClientRequests(writes=((next(self._ids), command),)))

    def set_members(self, names: Sequence[str]) -> None:
        for name in self.members:
            self.handle(name, SetMembers(tuple(names)))

    def run(self, duration_s: float, writing_to: str | None = None) -> None:
        """Let time pass, optionally with two writes per second to one member."""
        for step in range(round(duration_s / STEP_S)):
            self._now += STEP_S
            arriving, self._in_flight = self._in_flight, []
            for target, event in arriving:
                if target in self.members and self.delivers(event.source, target):
                    self.handle(target, event)
            for name, raft in list(self.members.items()):
                deadline = raft.next_deadline()
                if deadline is not None and deadline <= self._now:
                    self.handle(name, Tick())
            if writing_to is not None and step % 50 == 0:
                self.write(writing_to)

    def handle(self, name: str, event: RaftEvent) -> None:
        follow_ups: list[RaftEvent] = []
        for effect in self.members[name].handle(event, self._now):
            follow_ups += self._perform(name, effect)
            if self.dies_after(name, effect):
                self.kill(name)
                return
        for follow_up in follow_ups:
            self.handle(name, follow_up)

    def _perform(self, name: str, effect: effects.RaftEffect) -> Iterator[RaftEvent]:
        match effect:
            case effects.Send(target, message):
                self._in_flight.append((target, MessageReceived(name, message)))
            case effects.Apply(entry, respond):
                self.applied[name].append(entry.command)
                if respond:
                    self.acknowledged.append(entry.command)
            case effects.RestoreSnapshot(snapshot):
                self.applied[name] = snapshot.data.decode().split()
            case effects.TakeSnapshot(metadata):
                snapshot = replace(metadata, data=" ".join(self.applied[name]).encode())
                self._storage[name].save(effects.SaveSnapshot(snapshot))
                yield SnapshotSaved(snapshot)
            case effects.TransferResult(_, error):
                self.transfer_errors.append(error)
            case _ if isinstance(effect, effects.StorageEffect):
                self._storage[name].save(effect)


@pytest.fixture
def group(tmp_path: Path) -> Iterator[Group]:
    group = Group(tmp_path)
    yield group
    for name in list(group.members):
        group.kill(name)


@pytest.mark.parametrize("killed_while_installing", [False, True])
def test_acknowledged_write_survives_kills(group: Group, killed_while_installing: bool) -> None:
    """A kill right after saving the leader's snapshot leaves obsolete entries in the journal."""
    leader, (lagging, other) = group.boot("abc")
    group.kill(lagging)
    group.run(15, writing_to=leader)
    if killed_while_installing:
        group.dies_after = lambda name, effect: name == lagging and isinstance(effect, effects.SaveSnapshot)
    group.start(lagging)
    group.run(5)
    group.dies_after = lambda _name, _effect: False
    if killed_while_installing:
        assert lagging not in group.members
        group.start(lagging)
    group.run(5)

    group.delivers = lambda source, target: other not in (source, target)
    group.write(leader, "precious")
    group.run(1)
    assert "precious" in group.acknowledged

    group.kill(leader)
    group.kill(lagging)
    group.run(STEP_S)
    group.heal()
    group.start(lagging)
    group.run(20)
    group.start(leader)
    group.run(20)
    assert [name for name in "abc" if "precious" not in group.applied[name]] == []


@pytest.mark.parametrize("under_load", [False, True])
def test_leader_that_receives_nothing_steps_down(group: Group, under_load: bool) -> None:
    """Section 6.2. The leader can still send, so its heartbeats keep the followers from electing another."""
    leader, _ = group.boot("abc")
    group.delivers = lambda _source, target: target != leader
    group.run(TIMINGS.raft_fallback_s + 1, writing_to=leader if under_load else None)
    assert leader not in group.leaders()
    group.run(20)
    assert len(group.leaders()) == 1


@pytest.mark.parametrize("under_load", [False, True])
def test_removed_leader_transfers_its_leadership(group: Group, under_load: bool) -> None:
    """Section 4.2.2."""
    leader, followers = group.boot("abc")
    group.set_members(followers)
    group.run(10, writing_to=followers[0] if under_load else None)
    assert group.members[followers[0]].state.members == tuple(followers)
    assert group.members[leader].state.role is RaftRole.FOLLOWER


def test_transfer_waits_for_a_write_in_flight(group: Group) -> None:
    """Section 3.10."""
    leader, (target, _) = group.boot("abc")
    group.write(leader, "before")
    group.handle(leader, TransferLeadership(1, target))
    group.run(1)
    assert (group.leaders(), group.transfer_errors, group.acknowledged) == ([target], [None], ["before"])


def test_write_during_a_transfer_goes_to_the_new_leader(group: Group) -> None:
    leader, (target, _) = group.boot("abc")
    group.handle(leader, TransferLeadership(1, target))
    group.write(leader, "during")
    group.run(0.5)
    assert (group.leaders(), group.transfer_errors, group.acknowledged) == ([target], [None], ["during"])


def test_leader_resumes_after_a_transfer_to_a_dead_member(group: Group) -> None:
    leader, (target, _) = group.boot("abc")
    group.kill(target)
    group.write(leader, "before")
    group.handle(leader, TransferLeadership(1, target))
    group.write(leader, "during")
    group.run(TIMINGS.raft_election_min_s + 1)
    (error,) = group.transfer_errors
    assert error is not None
    assert (group.leaders(), group.acknowledged) == ([leader], ["before", "during"])


def test_three_of_four_elect_a_leader_while_one_of_them_is_being_removed(group: Group) -> None:
    """Section 4.2.2. Only the leaving member has the entry that removes it, so only it can win."""
    leader, (*staying, leaving) = group.boot("abcd")
    group.delivers = lambda source, target: source != leader or target == leaving
    group.set_members([leader, *staying])
    group.run(2 * STEP_S)
    group.kill(leader)
    assert leaving not in group.members[leaving].state.members
    group.run(30)
    (new_leader,) = group.leaders()
    assert new_leader in staying


@pytest.mark.parametrize("hub", ["a", "e"])
def test_hub_of_a_star_is_elected_whatever_its_address(group: Group, hub: str) -> None:
    """Section 9.6."""
    group.boot("abcde")
    group.delivers = lambda _source, _target: False
    group.run(20)
    group.delivers = lambda source, target: hub in (source, target)
    group.run(20)
    assert group.leaders() == [hub]


def test_member_is_removed_only_after_its_replacement_was_added(group: Group) -> None:
    """Sections 4.2.1 and 4.4."""
    leader, _ = group.boot("abc")
    state = group.members[leader].state
    group.set_members([leader, "x", "y"])
    group.run(10)
    assert state.members == ("a", "b", "c")
    group.start("x")
    group.run(10)
    assert (len(state.members), "x" in state.members) == (3, True)
    group.start("y")
    group.run(10)
    assert state.members == (leader, "x", "y")


def test_live_member_is_not_removed_if_the_rest_has_no_majority(group: Group) -> None:
    leader, (alive, dead) = group.boot("abc")
    group.kill(dead)
    group.run(10)
    group.set_members([leader, dead])
    group.run(10)
    group.write(leader, "still possible")
    group.run(1)
    assert alive in group.members[leader].state.members
    assert group.acknowledged == ["still possible"]


def test_write_that_commits_after_its_timeout_gets_no_second_response(group: Group) -> None:
    leader, _ = group.boot("abc")
    group.delivers = lambda _source, target: target != leader
    group.write(leader, "late")
    group.run(TIMINGS.raft_request_timeout_s + 1)
    group.heal()
    group.run(20)
    assert (group.applied[leader], group.acknowledged) == (["late"], [])


def new_follower() -> Raft:
    raft = Raft("a", PersistentState(), "abc", TIMINGS, Limits(), max, "process")
    raft.handle(Tick(), 0.0)
    return raft


def test_configuration_is_reverted_when_its_entry_is_overwritten() -> None:
    raft = new_follower()
    adds_member = LogEntry(1, 1, members=tuple("abcd"))
    raft.handle(MessageReceived("b", AppendEntries(1, 0, 0, (adds_member,), 0, 1)), 0.1)
    assert raft.state.members == tuple("abcd")
    raft.handle(MessageReceived("c", AppendEntries(2, 0, 0, (LogEntry(1, 2),), 0, 1)), 0.2)
    assert raft.state.members == tuple("abc")


def test_snapshot_chunks_of_different_leaders_are_not_combined() -> None:
    raft = new_follower()

    def receive(leader: str, term: int, offset: int, data: bytes) -> None:
        chunk = Snapshot(9, 1, tuple("abc"), data)
        raft.handle(MessageReceived(leader, InstallSnapshot(term, chunk, offset, 4)), 0.1)

    receive("b", 1, 0, b"bb")
    receive("c", 2, 0, b"cc")
    receive("c", 2, 2, b"CC")
    assert raft.state.log.snapshot.data == b"ccCC"
