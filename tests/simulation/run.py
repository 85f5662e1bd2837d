"""Runs a schedule: does what it says, and looks at the promises every half second."""

from dataclasses import dataclass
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
from tests.core.agents import NAMESPACE, Agent, instance
from tests.core.scenarios import FOR_HOURS
from tests.core.world import STARTS_AT, Condition
from tests.simulation.persistent import PersistentHalf
from tests.simulation.promises import BEATING, NUMBER, Broken, Promises
from tests.simulation.schedule import (
    CLIENTS,
    IPS,
    SERVICES,
    Action,
    Cut,
    Heal,
    How,
    Kill,
    Kind,
    Leave,
    Pause,
    Resume,
    Return,
    Schedule,
    Start,
    Wait,
    Write,
)
from tests.simulation.world import SimulatedWorld

LOOK_EVERY_S = 0.5
SETTLED_S = 30.0
"""After the last heal: reports, a change that waits for its retry, two verifies."""
EXPIRED_S = 45.0
"""So long after that all clients that died at the heal are known to be dead."""
WITHOUT_BEATS_S = 12.0
"""So long after a heal everybody is listed everywhere, though no client beats."""


class Run:
    """One schedule on its way."""

    def __init__(self, schedule: Schedule) -> None:
        self.schedule = schedule
        self.world = SimulatedWorld(schedule)
        self._began = STARTS_AT
        self.promises = Promises(self.world)
        self._cp = PersistentHalf(self.world) if schedule.has_cp else None
        self._agents = {ip: Agent(self.world, ip, ip, BEATING) for ip in CLIENTS[: schedule.clients]}
        self.promises.clients = {ip: {} for ip in self._agents}
        self.promises.healed()
        self._parted = False
        self._came_back: dict[str, None] = {}
        """Members again, but perhaps cut off since: they learn only at the heal what the others hold."""
        if self._agents:
            self.world.run(12.0)

    @property
    def simulated_s(self) -> float:
        """How long the cluster has existed."""
        return self.world.now - self._began

    def whole(self) -> None:
        """Do all steps, heal everything, and look once more.

        Raises:
            Broken: a promise was broken.
        """
        for step in self.schedule.steps:
            self._pass(step.after_s)
            self._do(step.action)
        self._pass(0.0)
        self._mend()
        self.promises.end()
        if self._cp:
            self._cp.end()

    def _pass(self, seconds: float) -> None:
        until = self.world.now + seconds
        while self.world.now < until:
            self.world.run(min(LOOK_EVERY_S, until - self.world.now))
            self.promises.look()

    def _mend(self) -> None:
        """Everything runs and reaches everything; clients may have fallen silent just now."""
        was_cut = self._parted
        self.world.loss = 0.0
        for node in range(self.schedule.nodes):
            self._do(Start(node))
            self._do(Resume(node))
            self._do(Return(node))
        silent = self.schedule.beats_stop_at_heal and was_cut
        known = self._known_alive() if silent else []
        if silent:
            for agent in self._agents.values():
                agent.stop()
            self.promises.clients.clear()
        self._do(Heal())
        if silent:
            self._pass(WITHOUT_BEATS_S)
            self.promises.everybody_is_listed(known)
            self._pass(EXPIRED_S)
            self.promises.nobody_is_listed()
        self._pass(SETTLED_S)

    def _known_alive(self) -> list[str]:
        """Return whom a node calls healthy: who is nowhere may expire at any moment.

        Such is a client that reached nobody but a node which was dead, and had not loaded since.
        """
        views = [view for node in self.world.addresses if (view := self.world.listed(node)) is not None]
        return [
            ip
            for ip in self._agents
            if all(any(_is_healthy(view.get(service, {}).get(ip)) for view in views) for service in BEATING)
        ]

    # ---- what a schedule can say -------------------------------------------------------------------------

    def _do(self, action: Action) -> None:  # noqa: C901, PLR0912  one case per action
        world = self.world
        match action:
            case Write():
                self._write(action)
            case Cut():
                self._cut(action)
            case Heal(one_by_one=pause_s):
                self._heal(pause_s)
            case Kill(node):
                self._kill(node)
            case Start(node):
                if self._condition(node) is Condition.DEAD:
                    world.start(world.addresses[node])
                    self.promises.returned(world.addresses[node])
            case Pause(node):
                if self._condition(node) is Condition.ALIVE:
                    world.pause(world.addresses[node])
                    self.promises.left(world.addresses[node])
                    self._parted = True
            case Resume(node):
                if self._condition(node) is Condition.PAUSED:
                    world.resume(world.addresses[node])
                    self.promises.returned(world.addresses[node])
            case Leave(node):
                self._leave(world.addresses[node])
            case Return(node):
                if world.addresses[node] in world.strangers:
                    world.come_back(world.addresses[node])
                    self.promises.returned(world.addresses[node])
                    self._came_back[world.addresses[node]] = None
            case Wait():
                pass
            case _:
                assert_never(action)
        self.promises.happened()

    def _kill(self, node: int) -> None:
        address = self.world.addresses[node]
        if self._condition(node) is not Condition.DEAD:
            if address not in self.world.strangers:
                self.promises.killed(address)
            self.world.kill(address)
            self._parted = True

    def _leave(self, address: str) -> None:
        """What only this node knew is lost to the others."""
        if address not in self.world.strangers:
            self.promises.killed(address)
            self.world.leave(address)
            self._parted = True

    def _condition(self, node: int) -> Condition:
        return self.world.processes[self.world.addresses[node]].condition

    def _write(self, write: Write) -> None:
        """Ask a node that serves; who asks another one learns nothing."""
        address = self.world.addresses[write.node]
        if self.world.listed(address) is None:
            return
        found = self.world.attempt(address, FindResponsible(service=SERVICES[write.service]))
        owner = found.address if isinstance(found, ResponsibleAnswer) else address
        if write.kind is Kind.DELETE and not self.promises.is_strict and owner != address:
            return  # it is that node's own affair (R25)
        self.promises.writes += 1
        writer = address if write.kind is Kind.DELETE else owner
        shown = (self.world.listed(writer) or {}).get(SERVICES[write.service], {})
        asked_at = self.world.now
        answer = self.world.attempt(address, _operation(write, self.promises.writes))
        if writer in self.world.strangers:
            answer = None  # the others may never hear of it
        self.promises.wrote(write, address, writer, shown, answer, asked_at)

    def _cut(self, cut: Cut) -> None:
        addresses = self.world.addresses
        edges = [(addresses[one], addresses[two]) for one, two in cut.pairs]
        match cut.how:
            case How.SWALLOW:
                self.world.cut(edges)
            case How.REFUSE:
                self.world.refuse(edges)
            case How.HOLD:
                self.world.hold(edges)
        self._parted = True
        everything = len(cut.pairs) == len(addresses) * (len(addresses) - 1)
        for number, client in enumerate(self._agents):
            for place, address in enumerate(addresses):
                apart = everything or cut.lone is not None
                if apart and not _same_side(cut, everything=everything, client=number, node=place):
                    self.world.cut([(client, address), (address, client)])
                    if client in self.promises.clients:
                        self.promises.parted(client, address)

    def _heal(self, pause_s: float) -> None:
        for address in self._came_back:
            self.promises.left(address)
            self.promises.returned(address)
        self._came_back.clear()
        if pause_s:
            for one, other in product(self.world.addresses, repeat=2):
                if one < other:
                    self.world.heal_pair(one, other)
                    self._pass(pause_s)
        self.world.heal()
        self.promises.healed()


def _is_healthy(listed: Instance | None) -> bool:
    return listed is not None and listed.healthy


def _same_side(cut: Cut, *, everything: bool, client: int, node: int) -> bool:
    if everything:
        return client == node
    return (client == cut.lone) is (node == cut.lone)


def _operation(write: Write, number: int) -> ClientOperation:
    service, ip = SERVICES[write.service], IPS[write.ip]
    match write.kind:
        case Kind.REGISTER:
            metadata = (*FOR_HOURS, (NUMBER, str(number)))
            entry = instance(service, ip, metadata=metadata)
            return RegisterInstance(namespace=NAMESPACE, service=service, instance=entry)
        case Kind.DEREGISTER:
            return DeregisterInstance(namespace=NAMESPACE, service=service, ip=ip, port=80, cluster="DEFAULT")
        case Kind.DELETE:
            return DeleteService(namespace=NAMESPACE, service=service)


@dataclass(frozen=True, slots=True)
class Outcome:
    """What a run came to: the promise that was broken, "" when all were kept."""

    broken: str
    simulated_s: float


def outcome(schedule: Schedule) -> Outcome:
    run = Run(schedule)
    try:
        run.whole()
    except Broken as error:
        return Outcome(f"{error}, {run.simulated_s:.1f} s after the start", run.simulated_s)
    return Outcome("", run.simulated_s)


def broken(schedule: Schedule) -> str:
    """Run a schedule; return the promise that was broken, "" when all were kept."""
    return outcome(schedule).broken
