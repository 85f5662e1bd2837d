"""The CP half of simulated nodes: it has the same faults, and tells the AP half what Raft has applied."""

import io
from functools import partial

from cutheal.nodecore.consistency.service import naming_groups
from cutheal.nodecore.core.model.answers import Answer, AskCp
from cutheal.nodecore.core.model.commands import LogCommand
from cutheal.nodecore.core.model.operations import RegisterInstance
from cutheal.nodecore.core.raft.messages import MembersWanted
from cutheal.nodecore.raft.machine import StateMachine, encode
from cutheal.nodecore.runtime.logs import LogWriter
from tests.core.agents import NAMESPACE, instance
from tests.simulation.promises import Broken
from tests.simulation.raft import RaftMembers
from tests.simulation.world import SimulatedWorld

SERVICE = "DEFAULT_GROUP@@Persistent"
EVERY_S = 8.0
TIMEOUT_S = 15.0
"""After which every request has ended."""


class PersistentHalf(RaftMembers):
    """Raft on the nodes of a world, with a client that registers one persistent instance after another."""

    state_bytes = 0

    def __init__(self, world: SimulatedWorld) -> None:
        latency_s = world.latency_s
        super().__init__(world, world.addresses, loss=world.loss, latency_s=latency_s)
        self._nodes = world
        self._machines: dict[str, StateMachine] = {}
        self._registered = 0
        self._is_asking = True
        world.cp = self
        for address in world.addresses:
            self.start(address)
        self._register()

    def start(self, address: str, *, joins: bool = False) -> None:
        """Start with nothing applied and the list of members, and tell the node of all that is applied."""
        machine = self._machines[address] = StateMachine(LogWriter(address, "error", io.StringIO()))
        machine.add(naming_groups(partial(self._nodes.feed, address)))
        super().start(address, joins=joins)
        self.read_members(address, self._nodes.members_of(address))

    def read_members(self, address: str, members: tuple[str, ...]) -> None:
        self.tell(address, MembersWanted(members))

    def apply(self, address: str, command: str) -> None:
        self._machines[address].apply(command)

    def save(self, address: str) -> str:
        return self._machines[address].save().hex()

    def restore(self, address: str, saved: str) -> None:
        self._machines[address].restore(bytes.fromhex(saved))

    def _register(self) -> None:
        """Ask a node, which says what CP is to be asked."""
        if not self._is_asking:
            return
        self._registered += 1
        address = self.world.random.choice(self.addresses)
        entry = instance(SERVICE, f"10.3.0.{self._registered}", ephemeral=False)
        self._nodes.submit(
            address,
            RegisterInstance(namespace=NAMESPACE, service=entry.service, instance=entry),
            partial(self._asked, address),
        )
        self.world.later(self.world.random.uniform(0.0, EVERY_S), self._register)

    def _asked(self, address: str, answer: Answer) -> None:
        if isinstance(answer, AskCp) and isinstance(answer.request, LogCommand):
            self.ask(address, writes=1, reads=1, command=encode(answer.request))

    def end(self) -> None:
        """Let what was asked be done; then all nodes list it.

        Raises:
            Broken: naming the difference.
        """
        self._is_asking = False
        self._nodes.run(TIMEOUT_S)
        super().end()
        lists = {address: self._nodes.state(address).persistent for address in self.addresses}
        counts = {node: sum(len(one.instances) for _, one in listed) for node, listed in lists.items()}
        if {*counts.values()} != {self.members[self.addresses[0]].count}:
            raise Broken(f"persistent instances are missing: the nodes list {counts}")
