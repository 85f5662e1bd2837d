"""Runs a schedule on a simulated Raft group, without the registry on top of it."""

import traceback
from functools import partial

from cutheal.nodecore.core.model.events import Tick
from cutheal.nodecore.core.raft.events import SetMembers, TransferLeadership
from tests.nodecore.core.world import Network, World
from tests.nodecore.simulation.outcome import Outcome, Violation
from tests.nodecore.simulation.raft import schedule as actions
from tests.nodecore.simulation.raft.cluster import LARGE_COMMAND_BYTES, TIMINGS, Noise, SimulatedCluster
from tests.nodecore.simulation.raft.crash_points import CrashPlanner
from tests.nodecore.simulation.raft.listener import SimulatedListener
from tests.nodecore.simulation.raft.liveness import POLL_INTERVAL_S, LivenessChecker
from tests.nodecore.simulation.raft.schedule import Load, RaftSchedule
from tests.nodecore.simulation.schedule import Cut, CutKind, Heal, Kill, Pause, Resume, Start

STEADY_WRITE_INTERVAL_S = 0.5
SECOND_CRASH_RATE = 0.4
"""The probability that a crashed member crashes again soon. Recovery bugs often show at the next start."""


class RaftRun:
    """The execution of one schedule."""

    def __init__(self, schedule: RaftSchedule) -> None:
        self._schedule = schedule
        self.world = World(schedule.nodes, seed=schedule.seed, boot=False)
        self._rng = self.world.random
        self._addresses = self.world.addresses
        self._desired_members = self._addresses[: schedule.nodes - schedule.joining_nodes]
        self._noise = Noise(
            loss=schedule.loss,
            max_duplicate_delay_s=schedule.max_duplicate_delay_s,
            max_latency_s=schedule.max_latency_s,
            slow_write_rate=schedule.slow_write_rate,
            crashes=CrashPlanner(self._rng, schedule.crash_rate) if schedule.crash_rate else None,
        )
        self.cluster = SimulatedCluster(
            self.world, self._desired_members, self._noise, schedule.snapshot_interval
        )
        self.cluster.on_crash = self._on_crash
        self.cluster.on_leader_progress = self._on_leader_progress
        self._liveness = LivenessChecker(self.cluster)
        self._listeners: dict[int, SimulatedListener] = {}
        self._has_load = schedule.load is not Load.NONE
        self._leaders_to_crash = 0
        self._is_frozen = False
        """A liveness check is due or running, so no member crashes or restarts."""

    def execute(self) -> None:
        """Perform all steps, end all faults, and check that the group recovers completely.

        Raises:
            Violation: A safety or liveness property does not hold.
        """
        for address in self._addresses:
            self.cluster.clock_rates[address] += self._rng.uniform(0.0, self._schedule.max_clock_drift)
            self._start(address)
        self._send_random_requests()
        if self._schedule.load is Load.STEADY:
            self._write_to_leaders()
        for step in self._schedule.steps:
            self._wait(step.after_s)
            self._perform(step.action)
        self._recover()

    def _wait(self, duration_s: float) -> None:
        while duration_s > 0:
            self.world.run(min(duration_s, POLL_INTERVAL_S))
            duration_s -= POLL_INTERVAL_S
            if self._is_frozen:
                self._check_liveness()

    def _freeze(self) -> None:
        self._is_frozen = True
        self.cluster.noise = Noise()
        for disk in self.cluster.disks.values():
            disk.failing_syncs = 0

    def _check_liveness(self) -> None:
        self._freeze()
        self._liveness.check(self._desired_members)
        self._is_frozen = False
        self.cluster.noise = self._noise

    def _recover(self) -> None:
        self._freeze()
        self._perform(Heal())
        for node, address in enumerate(self._addresses):
            self._perform(actions.SetDiskFull(node, is_full=False))
            self.cluster.resume(address)
            self._start(address)
        self._perform(actions.ChangeMembers(tuple(range(self._schedule.nodes))))
        self._liveness.check(self._desired_members)

        # A last power loss shows whether everything that was acknowledged has reached the disks.
        self._has_load = False
        for address in self._addresses:
            self.cluster.lose_power(address)
            self._start(address)
        self.world.run(TIMINGS.raft_connection_s + 1.0)
        self._liveness.check_convergence()

    def _send_random_requests(self) -> None:
        if self._has_load:
            rng = self._rng
            address = rng.choice(self._addresses)
            command = "x" * (LARGE_COMMAND_BYTES if rng.random() < 0.1 else 10)
            self.cluster.submit(address, writes=rng.randint(0, 2), reads=rng.randint(0, 2), command=command)
            self.world.later(rng.uniform(0.0, 1.5), self._send_random_requests)

    def _write_to_leaders(self) -> None:
        if self._has_load:
            for leader in self.cluster.leaders():
                self.cluster.submit(leader.address, writes=1)
            self.world.later(STEADY_WRITE_INTERVAL_S, self._write_to_leaders)

    def _perform(self, action: actions.RaftAction) -> None:
        if isinstance(action, actions.NodeAction):
            self._perform_on_nodes(action)
        elif isinstance(action, actions.NetworkAction):
            self._perform_on_network(action)
        elif isinstance(action, actions.ChangeMembers):
            self._desired_members = tuple(sorted(self._addresses[node] for node in action.nodes))
            for address in self._addresses:
                self.cluster.deliver(address, SetMembers(self._desired_members))
        elif isinstance(action, actions.Transfer):
            for address in self._addresses:
                self.cluster.deliver(address, TransferLeadership(0, self._addresses[action.node]))
        else:
            self._check_liveness()

    def _perform_on_nodes(self, action: actions.NodeAction) -> None:  # noqa: C901 - one case per action
        cluster, addresses = self.cluster, self._addresses
        match action:
            case Kill(node):
                cluster.kill(addresses[node])
            case Start(node):
                self._start(addresses[node])
            case Pause(node):
                cluster.pause(addresses[node])
            case Resume(node):
                cluster.resume(addresses[node])
            case actions.LosePower(nodes):
                for node in nodes:
                    cluster.lose_power(addresses[node])
                    self._restart_within(addresses[node], 1.0)
            case actions.CrashLeaders(successors):
                self._leaders_to_crash += successors
                for leader in cluster.leaders():
                    self._crash_leader(leader.address)
            case actions.FailSyncs(node, count):
                cluster.disks[addresses[node]].failing_syncs = 0 if self._is_frozen else count
            case actions.SetDiskFull(node, is_full):
                cluster.disks[addresses[node]].is_full = is_full
                cluster.deliver(addresses[node], Tick())

    def _perform_on_network(self, action: actions.NetworkAction) -> None:
        addresses = self._addresses
        match action:
            case Cut(pairs, kind):
                network = self.world.network
                edges = network.held if kind is CutKind.HOLD else network.blackholed
                edges.update((addresses[source], addresses[target]) for source, target in pairs)
            case Heal():
                self.world.network = Network()
                self.cluster.release_held_messages()
            case actions.OpenSilentConnections(node, count):
                if node not in self._listeners:
                    self._listeners[node] = SimulatedListener(self.world, addresses[node])
                self._listeners[node].open_silent_connections(count)

    def _on_crash(self, address: str, was_leader: bool) -> None:
        # Sometimes the member stays down until liveness has been checked without it.
        if self._rng.random() < (0.6 if was_leader else 0.05):
            self._freeze()
        self._restart_within(address, self._rng.choice((0.1, 0.1, 8.0)))
        if self._rng.random() < SECOND_CRASH_RATE:
            self.world.later(self._rng.uniform(0.5, 5.0), partial(self._crash_again, address))

    def _crash_again(self, address: str) -> None:
        if not self._is_frozen:
            self.cluster.lose_power(address)
            self._restart_within(address, 0.1)

    def _on_leader_progress(self, address: str) -> None:
        if self._leaders_to_crash and not self._is_frozen and self._rng.random() < 0.7:
            self._leaders_to_crash -= 1
            delay_s = self._rng.choice((0.0, self._rng.uniform(0.0, self._schedule.max_latency_s / 2)))
            self.world.later(delay_s, partial(self._crash_leader, address))

    def _crash_leader(self, address: str) -> None:
        if not self._is_frozen:
            self.cluster.lose_power(address, in_flight_loss=self._rng.choice((0.0, 0.5, 1.0)))
            self._restart_within(address, 8.0)

    def _restart_within(self, address: str, max_delay_s: float) -> None:
        def restart() -> None:
            if address in self.cluster.processes:
                return
            if self._is_frozen:
                self.world.later(1.0, restart)
            else:
                self._start(address)

        self.world.later(max_delay_s * self._rng.uniform(0.1, 1.0) ** 2, restart)

    def _start(self, address: str) -> None:
        if address not in self.cluster.processes:
            self.cluster.start(address)
            self.cluster.deliver(address, SetMembers(self._desired_members))


def run_raft_schedule(schedule: RaftSchedule) -> Outcome:
    """Run a schedule. An exception in the code under test counts as a violation."""
    run = RaftRun(schedule)
    started_at = run.world.now
    try:
        run.execute()
    except Violation as violation:
        description = str(violation)
    except Exception as error:  # noqa: BLE001 - the search reports the seed and continues
        frame = traceback.extract_tb(error.__traceback__)[-1]
        description = f"{frame.name} raised {error!r}"
    else:
        return Outcome(None, run.world.now - started_at)
    simulated_s = run.world.now - started_at
    return Outcome(f"{description}, {simulated_s:.1f} s after the start", simulated_s)
