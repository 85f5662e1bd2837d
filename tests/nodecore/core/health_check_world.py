"""A simulated cluster whose nodes run health checks on persistent instances.

Raft is not simulated. Every node receives the applied records directly, as if there were always a majority.
"""

from dataclasses import replace

from cutheal.nodecore.config import NodeConfig
from cutheal.nodecore.core.model.check_results import CheckFinding, CheckResult
from cutheal.nodecore.core.model.datum_keys import persistent_key
from cutheal.nodecore.core.model.events import CheckInstance, NodeEffect, Probed, RecordsApplied
from cutheal.nodecore.core.model.records import Instance, Instances
from tests.nodecore.core.world import World

SERVICES = tuple(f"DEFAULT_GROUP@@Db{letter}{digit}" for letter in "ab" for digit in range(3))
IPS = ("10.2.0.1", "10.2.0.2")
SETTLED_S = 40.0
"""Enough time for member reports, a new owner's first check, three more checks, and one health resend."""


class CheckedWorld(World):
    """An instance accepts connections unless it is in `dead`. A check across a cut times out."""

    def __init__(self, seed: int = 0) -> None:
        self.dead: dict[str, None] = {}
        super().__init__(3, seed=seed)

    def config(self, address: str) -> NodeConfig:
        """Return the configuration of a node with CP."""
        return replace(super().config(address), raft_port=7848)

    def register(self, ips: tuple[str, ...] = IPS) -> None:
        """Apply the same persistent instances to every service on every node."""
        for service in SERVICES:
            instances = (Instance(ip=ip, port=80, service=service, ephemeral=False) for ip in ips)
            changed = ((persistent_key("public", service), Instances(tuple(instances))),)
            for address in self.addresses:
                self._feed(address, RecordsApplied(changed))

    def health(self, address: str) -> dict[str, set[bool]]:
        """Return the health values that a node has for each IP address, across all services."""
        health: dict[str, set[bool]] = {}
        for _, instances in self.state(address).persistent:
            for instance in instances.instances:
                health.setdefault(instance.ip, set()).add(instance.healthy)
        return health

    def expected_health(self, *dead: str) -> dict[str, set[bool]]:
        """Return what `health` should be if these instances are dead."""
        return {ip: {ip not in dead} for ip in IPS}

    def _perform(self, address: str, effects: list[NodeEffect]) -> None:
        for effect in effects:
            if isinstance(effect, CheckInstance):
                self._probe(address, effect)
        super()._perform(address, effects)

    def _probe(self, address: str, probe: CheckInstance) -> None:
        ip = probe.target.partition(":")[0]
        is_cut = (address, ip) in self.network.blackholed
        if is_cut:
            result = CheckResult.SILENT
        elif ip in self.dead:
            result = CheckResult.REFUSED
        else:
            result = CheckResult.OPEN
        took_s = probe.timeout_s if is_cut else self._latency()
        event = Probed(
            probe_id=probe.probe_id, checker=probe.checker, finding=CheckFinding(result=result), took_s=took_s
        )
        incarnation = self.processes[address].incarnation

        def deliver() -> None:
            if self.processes[address].incarnation == incarnation:
                self._feed(address, event)

        self._later(took_s, deliver)
