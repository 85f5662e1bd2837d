"""Raft's liveness properties.

They are checked while the faults in place stay as they are: partitions remain and dead members stay down, but
nothing new fails. Clients keep up their load throughout.
"""

from collections.abc import Callable, Collection, Iterable
from itertools import combinations

from cutheal.nodecore.core.raft.events import TransferLeadership
from cutheal.nodecore.core.raft.member_state import MemberState
from cutheal.nodecore.core.raft.status import RaftRole
from tests.nodecore.simulation.outcome import Violation
from tests.nodecore.simulation.raft.cluster import TIMINGS, SimulatedCluster
from tests.nodecore.simulation.raft.safety import log_end

POLL_INTERVAL_S = 0.25
ELECTION_TIMEOUT_S = TIMINGS.raft_election_max_s


class LivenessChecker:
    """Runs the simulation until each property holds, and raises `Violation` if that takes too long."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster
        self._world = cluster.world

    def check(self, desired_members: tuple[str, ...]) -> None:
        """Check every property whose preconditions the current faults leave intact."""
        # Delayed messages arrive, slow writes finish, and a transfer that is in progress ends.
        self._world.run(ELECTION_TIMEOUT_S)
        self._wait_for("an isolated leader did not step down", self._no_leader_is_isolated, timeouts=1.5)
        if self._has_full_disk():
            return
        self._check_write_commits()
        if self._is_fully_connected() and set(desired_members) <= self._cluster.running().keys():
            self._check_membership_change(desired_members)
            self._check_transfer(desired_members)

    def check_convergence(self) -> None:
        """Check that a healthy group without load agrees on its leader and on the committed log."""

        def has_converged() -> bool:
            states = self._cluster.running().values()
            views = {(state.leader, state.term, state.log.last_index, state.commit_index) for state in states}
            last_index = len(self._cluster.safety.committed) - 1
            expected = [
                (state.address, state.term, last_index, last_index) for state in self._cluster.leaders()
            ]
            return list(views) == expected

        self._wait_for("the members did not converge", has_converged, timeouts=5)

    def _check_write_commits(self) -> None:
        cluster = self._cluster
        watermark = cluster.submit(cluster.initial_members[0])

        def is_committed_or_impossible() -> bool:
            if cluster.safety.last_committed_request_id > watermark or not self._can_elect_leader():
                return True
            for leader in cluster.leaders():
                cluster.submit(leader.address, writes=1)
            return False

        self._wait_for("a connected majority did not commit a write", is_committed_or_impossible, timeouts=5)

    def _check_membership_change(self, desired_members: tuple[str, ...]) -> None:
        def is_finished_or_impossible() -> bool:
            return self._stable_leader(desired_members) is not None or not self._can_elect_leader()

        failure = f"the membership change to {desired_members} did not finish"
        self._wait_for(failure, is_finished_or_impossible, timeouts=8)

    def _check_transfer(self, members: tuple[str, ...]) -> None:
        cluster, rng = self._cluster, self._world.random
        leader = self._stable_leader(members)
        if leader is None or len(members) == 1:
            return
        target = rng.choice([member for member in members if member != leader.address])
        cluster.submit(leader.address, writes=rng.randint(0, 1))
        cluster.deliver(leader.address, TransferLeadership(0, target))
        cluster.submit(leader.address, writes=rng.randint(0, 1))

        def target_leads() -> bool:
            return cluster.running()[target].role is RaftRole.LEADER

        # An ordinary election would take at least twice as long.
        timeouts = TIMINGS.raft_election_min_s / 2 / ELECTION_TIMEOUT_S
        self._wait_for(f"the leadership transfer to {target} did not finish", target_leads, timeouts)

    def _wait_for(self, failure: str, condition: Callable[[], bool], timeouts: float) -> None:
        within_s = timeouts * ELECTION_TIMEOUT_S
        deadline = self._world.now + within_s
        running_count = len(self._cluster.running())
        while not condition():
            if len(self._cluster.running()) < running_count:
                # A member can still die, if its disk is full. The group then gets the full time again.
                running_count = len(self._cluster.running())
                deadline = self._world.now + within_s
            if self._world.now >= deadline:
                raise Violation(f"{failure} within {within_s:g} s")
            self._world.run(POLL_INTERVAL_S)

    def _stable_leader(self, members: tuple[str, ...]) -> MemberState | None:
        """Return the leader of the latest term, if `members` all follow it in a committed configuration."""
        running = self._cluster.running()
        latest_term = max(state.term for state in running.values())
        for leader in self._cluster.leaders():
            expected = (leader.address, latest_term, members, True)
            states = [running[member] for member in members]
            views = {(st.leader, st.term, st.members, st.is_configuration_committed) for st in states}
            if leader.address in members and views == {expected}:
                return leader
        return None

    def _no_leader_is_isolated(self) -> bool:
        return all(leader.is_majority(self._neighbors(leader.address)) for leader in self._cluster.leaders())

    def _can_elect_leader(self) -> bool:
        return self._has_connected_majority() or self._has_electable_hub()

    def _has_connected_majority(self) -> bool:
        """Return whether mutually connected members form a majority of each possible configuration."""
        running = self._cluster.running()
        committed = self._cluster.safety.committed_configuration
        latest = [state.log.configuration for state in running.values()]
        configurations = [committed, *(config for config in latest if config.log_index > committed.log_index)]
        for size in range(len(running), 0, -1):
            for group in combinations(running, size):
                is_majority = all(_is_majority(group, config.members) for config in configurations)
                if is_majority and self._are_connected(group):
                    return True
        return False

    def _has_electable_hub(self) -> bool:
        """Return whether a member reaches enough voters with no newer log. They need not reach each other."""
        running = self._cluster.running()
        for address, state in running.items():
            voters = [peer for peer in self._neighbors(address) if log_end(running[peer]) <= log_end(state)]
            if address in state.members and state.is_majority(voters):
                return True
        return False

    def _neighbors(self, address: str) -> list[str]:
        """Return the running members that `address` can exchange messages with, including itself."""
        return [peer for peer in self._cluster.running() if self._are_connected((address, peer))]

    def _is_fully_connected(self) -> bool:
        return self._are_connected(self._cluster.running())

    def _are_connected(self, addresses: Iterable[str]) -> bool:
        cuts = self._world.network.cuts
        return not any(cuts((a, b)) or cuts((b, a)) for a, b in combinations(addresses, 2))

    def _has_full_disk(self) -> bool:
        return any(self._cluster.disks[address].is_full for address in self._cluster.running())


def _is_majority(group: Collection[str], members: tuple[str, ...]) -> bool:
    return 2 * sum(member in group for member in members) > len(members)
