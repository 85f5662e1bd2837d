"""Runs a schedule on a simulated registry cluster, and checks the invariants twice per simulated second."""

from itertools import product
from typing import assert_never

from cutheal.nodecore.core.model.operations import (
    ClientOperation,
    DeleteService,
    DeregisterInstance,
    FindResponsible,
    RegisterInstance,
    ResponsibleAnswer,
)
from cutheal.nodecore.core.model.records import Instance
from tests.nodecore.core.simulated_client import NAMESPACE, Agent, instance
from tests.nodecore.core.world import STARTS_AT, Condition
from tests.nodecore.core.world_helpers import FOR_HOURS
from tests.nodecore.simulation.cp_layer import RaftLayer
from tests.nodecore.simulation.invariants import HEARTBEAT_SERVICES, WRITE_NUMBER_KEY, InvariantChecker
from tests.nodecore.simulation.lossy_world import SimulatedWorld
from tests.nodecore.simulation.outcome import Outcome, Violation
from tests.nodecore.simulation.schedule import (
    CLIENTS,
    IPS,
    SERVICES,
    Action,
    Cut,
    CutKind,
    Heal,
    Kill,
    Leave,
    Pause,
    Rejoin,
    Resume,
    Schedule,
    Start,
    Wait,
    Write,
    WriteKind,
)

CHECK_INTERVAL_S = 0.5
CONVERGENCE_S = 30.0
"""The time to converge after the last heal: member reports, one retry of a change, and two verifications."""
EXPIRY_S = 45.0
"""The additional time until all clients that died at the heal have expired."""
REPAIR_S = 12.0
"""The time after a heal until every node lists every client, even without heartbeats."""


class Run:
    """The execution of one schedule."""

    def __init__(self, schedule: Schedule) -> None:
        self.schedule = schedule
        self.world = SimulatedWorld(schedule)
        self._started_at = STARTS_AT
        self.invariants = InvariantChecker(self.world)
        self._cp = RaftLayer(self.world) if schedule.has_cp else None
        self._agents = {
            ip: Agent(self.world, ip, ip, HEARTBEAT_SERVICES) for ip in CLIENTS[: schedule.clients]
        }
        self.invariants.clients = {ip: {} for ip in self._agents}
        self.invariants.on_heal()
        self._had_fault = False
        self._rejoined: dict[str, None] = {}
        """The nodes that have rejoined. They may be cut off, so they catch up only at the next heal."""
        if self._agents:
            self.world.run(12.0)

    @property
    def simulated_s(self) -> float:
        """How long the cluster has existed."""
        return self.world.now - self._started_at

    def execute(self) -> None:
        """Perform all steps, end all faults, and check the final state.

        Raises:
            Violation: An invariant does not hold.
        """
        for step in self.schedule.steps:
            self._wait(step.after_s)
            self._perform(step.action)
        self._wait(0.0)
        self._recover()
        self.invariants.check_final_state()
        if self._cp:
            self._cp.check_final_state()

    def _wait(self, seconds: float) -> None:
        until = self.world.now + seconds
        while self.world.now < until:
            self.world.run(min(CHECK_INTERVAL_S, until - self.world.now))
            self.invariants.check()

    def _recover(self) -> None:
        """End all faults and let the cluster converge. The clients may die at the same moment."""
        had_fault = self._had_fault
        self.world.loss = 0.0
        for node in range(self.schedule.nodes):
            self._perform(Start(node))
            self._perform(Resume(node))
            self._perform(Rejoin(node))
        clients_die = self.schedule.beats_stop_at_heal and had_fault
        healthy_clients = self._healthy_clients() if clients_die else []
        if clients_die:
            for agent in self._agents.values():
                agent.stop()
            self.invariants.clients.clear()
        self._perform(Heal())
        if clients_die:
            self._wait(REPAIR_S)
            self.invariants.check_clients_are_listed(healthy_clients)
            self._wait(EXPIRY_S)
            self.invariants.check_clients_have_expired()
        self._wait(CONVERGENCE_S)

    def _healthy_clients(self) -> list[str]:
        """Return the clients that at least one node lists as healthy.

        The others may expire at any moment. Such a client could reach only a node that was dead or loading.
        """
        views = [view for node in self.world.addresses if (view := self.world.listed(node)) is not None]
        return [
            ip
            for ip in self._agents
            if all(
                any(_is_healthy(view.get(service, {}).get(ip)) for view in views)
                for service in HEARTBEAT_SERVICES
            )
        ]

    def _perform(self, action: Action) -> None:  # noqa: C901, PLR0912 - one case per action
        world = self.world
        match action:
            case Write():
                self._write(action)
            case Cut():
                self._cut(action)
            case Heal(interval_s):
                self._heal(interval_s)
            case Kill(node):
                self._kill(node)
            case Start(node):
                if self._condition(node) is Condition.DEAD:
                    world.start(world.addresses[node])
                    self.invariants.on_node_available(world.addresses[node])
            case Pause(node):
                if self._condition(node) is Condition.ALIVE:
                    world.pause(world.addresses[node])
                    self.invariants.on_node_unavailable(world.addresses[node])
                    self._had_fault = True
            case Resume(node):
                if self._condition(node) is Condition.PAUSED:
                    world.resume(world.addresses[node])
                    self.invariants.on_node_available(world.addresses[node])
            case Leave(node):
                self._leave(world.addresses[node])
            case Rejoin(node):
                if world.addresses[node] in world.removed:
                    world.rejoin(world.addresses[node])
                    self.invariants.on_node_available(world.addresses[node])
                    self._rejoined[world.addresses[node]] = None
            case Wait():
                pass
            case _:
                assert_never(action)
        self.invariants.on_fault_change()

    def _kill(self, node: int) -> None:
        address = self.world.addresses[node]
        if self._condition(node) is not Condition.DEAD:
            if address not in self.world.removed:
                self.invariants.on_data_lost(address)
            self.world.kill(address)
            self._had_fault = True

    def _leave(self, address: str) -> None:
        """Remove a node. The cluster loses the writes that only this node had."""
        if address not in self.world.removed:
            self.invariants.on_data_lost(address)
            self.world.leave(address)
            self._had_fault = True

    def _condition(self, node: int) -> Condition:
        return self.world.processes[self.world.addresses[node]].condition

    def _write(self, write: Write) -> None:
        """Send a write, unless its node is not serving."""
        address = self.world.addresses[write.node]
        if self.world.listed(address) is None:
            return
        found = self.world.attempt(address, FindResponsible(service=SERVICES[write.service]))
        owner = found.address if isinstance(found, ResponsibleAnswer) else address
        if write.kind is WriteKind.DELETE and not self.invariants.is_strict and owner != address:
            return  # Under `documented`, a delete on another node stays local (R25).
        self.invariants.writes += 1
        writer = address if write.kind is WriteKind.DELETE else owner
        shown = (self.world.listed(writer) or {}).get(SERVICES[write.service], {})
        sent_at = self.world.now
        response = self.world.attempt(address, _operation(write, self.invariants.writes))
        if writer in self.world.removed:
            response = None  # The members may never receive this write.
        self.invariants.on_write(write, address, writer, shown, response, sent_at)

    def _cut(self, cut: Cut) -> None:
        addresses = self.world.addresses
        edges = [(addresses[source], addresses[target]) for source, target in cut.pairs]
        match cut.kind:
            case CutKind.BLACKHOLE:
                self.world.cut(edges)
            case CutKind.REFUSE:
                self.world.refuse(edges)
            case CutKind.HOLD:
                self.world.hold(edges)
        self._had_fault = True
        isolates_all = len(cut.pairs) == len(addresses) * (len(addresses) - 1)
        for number, client in enumerate(self._agents):
            for position, address in enumerate(addresses):
                cuts_clients = isolates_all or cut.isolated is not None
                if cuts_clients and not _same_side(
                    cut, isolates_all=isolates_all, client=number, node=position
                ):
                    self.world.cut([(client, address), (address, client)])
                    if client in self.invariants.clients:
                        self.invariants.on_client_cut_off(client, address)

    def _heal(self, interval_s: float) -> None:
        for address in self._rejoined:
            self.invariants.on_node_unavailable(address)
            self.invariants.on_node_available(address)
        self._rejoined.clear()
        if interval_s:
            for node, other in product(self.world.addresses, repeat=2):
                if node < other:
                    self.world.heal_pair(node, other)
                    self._wait(interval_s)
        self.world.heal()
        self.invariants.on_heal()


def _is_healthy(listed: Instance | None) -> bool:
    return listed is not None and listed.healthy


def _same_side(cut: Cut, *, isolates_all: bool, client: int, node: int) -> bool:
    if isolates_all:
        return client == node
    return (client == cut.isolated) is (node == cut.isolated)


def _operation(write: Write, number: int) -> ClientOperation:
    service, ip = SERVICES[write.service], IPS[write.ip]
    match write.kind:
        case WriteKind.REGISTER:
            metadata = (*FOR_HOURS, (WRITE_NUMBER_KEY, str(number)))
            entry = instance(service, ip, metadata=metadata)
            return RegisterInstance(namespace=NAMESPACE, service=service, instance=entry)
        case WriteKind.DEREGISTER:
            return DeregisterInstance(namespace=NAMESPACE, service=service, ip=ip, port=80, cluster="DEFAULT")
        case WriteKind.DELETE:
            return DeleteService(namespace=NAMESPACE, service=service)


def run_schedule(schedule: Schedule) -> Outcome:
    """Run a schedule until it ends or violates an invariant."""
    run = Run(schedule)
    try:
        run.execute()
    except Violation as violation:
        return Outcome(f"{violation}, {run.simulated_s:.1f} s after the start", run.simulated_s)
    return Outcome(None, run.simulated_s)
