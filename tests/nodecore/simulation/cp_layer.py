"""Runs Raft on the nodes of a simulated registry cluster, with the registry's real state machine on top."""

import io
from functools import partial

from cutheal.nodecore.consistency.service import naming_groups
from cutheal.nodecore.core.model.answers import Answer, CpRequired
from cutheal.nodecore.core.model.commands import LogCommand
from cutheal.nodecore.core.model.operations import RegisterInstance
from cutheal.nodecore.core.raft.events import SetMembers
from cutheal.nodecore.raft.machine import StateMachine, encode_command
from cutheal.nodecore.runtime.logfmt import LogWriter
from tests.nodecore.core.simulated_client import NAMESPACE, instance
from tests.nodecore.simulation.lossy_world import SimulatedWorld
from tests.nodecore.simulation.outcome import Violation
from tests.nodecore.simulation.raft.cluster import TIMINGS, Noise, SimulatedCluster
from tests.nodecore.simulation.raft.liveness import LivenessChecker

SERVICE = "DEFAULT_GROUP@@Persistent"
MAX_WRITE_INTERVAL_S = 8.0


class RaftLayer(SimulatedCluster):
    """The Raft members of a world's nodes, and a client that keeps registering persistent instances."""

    def __init__(self, world: SimulatedWorld) -> None:
        super().__init__(world, world.addresses, Noise(loss=world.loss, max_latency_s=world.latency_s[1]))
        self._registry = world
        self._machines: dict[str, StateMachine] = {}
        self._registrations = 0
        self._is_writing = True
        world.cp = self
        for address in world.addresses:
            self.start(address)
        self._register()

    def start(self, address: str) -> None:
        """Start a member with an empty state machine that notifies its node of every change."""
        machine = self._machines[address] = StateMachine(LogWriter(address, "error", io.StringIO()))
        machine.add(naming_groups(partial(self._registry.feed, address)))
        super().start(address)
        self.set_members(address, self._registry.members_of(address))

    def set_members(self, address: str, members: tuple[str, ...]) -> None:
        self.deliver(address, SetMembers(members))

    def apply(self, address: str, command: str) -> None:
        self._machines[address].apply(command)

    def save(self, address: str) -> str:
        return self._machines[address].save().hex()

    def restore(self, address: str, saved: str) -> None:
        self._machines[address].restore(bytes.fromhex(saved))

    def check_final_state(self) -> None:
        """Stop the client, and check that every node lists all committed instances."""
        self._is_writing = False
        self.noise = Noise()
        self.world.run(TIMINGS.raft_request_timeout_s)
        LivenessChecker(self).check_convergence()
        counts = {
            address: sum(len(record.instances) for _, record in self._registry.state(address).persistent)
            for address in self.world.addresses
        }
        expected = self.safety.committed[-1].command_count
        if set(counts.values()) != {expected}:
            raise Violation(f"{expected} persistent instances were committed, but the nodes list {counts}")

    def _register(self) -> None:
        if not self._is_writing:
            return
        self._registrations += 1
        address = self.world.random.choice(self.world.addresses)
        entry = instance(SERVICE, f"10.3.0.{self._registrations}", ephemeral=False)
        operation = RegisterInstance(namespace=NAMESPACE, service=entry.service, instance=entry)
        self._registry.submit(address, operation, partial(self._on_response, address))
        self.world.later(self.world.random.uniform(0.0, MAX_WRITE_INTERVAL_S), self._register)

    def _on_response(self, address: str, response: Answer) -> None:
        """Pass the command that the registry has prepared on to Raft, as the runtime does."""
        if isinstance(response, CpRequired) and isinstance(response.request, LogCommand):
            self.submit(address, writes=1, reads=1, command=encode_command(response.request))
