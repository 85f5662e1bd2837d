"""The names of releases up to 0.5: `harness` and `nodecore` are now `cutheal.harness` and `cutheal.nodecore`.

`from harness.crew import Crew` gives the class `cutheal.harness.cluster.parties.Parties` itself, without a
warning: where warnings are errors, a released program would break. For that the top-level packages `harness`
and `nodecore`, of a checkout or a wheel, call `hand_over`.
Invariant: no module is loaded a second time under its old name; a project's own `harness/` goes first.
"""

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import CodeType, ModuleType

MOVED = {
    "harness.afresh": "harness.cluster.reuse",
    "harness.afresh.Afresh": "harness.cluster.reuse.ClusterReset",
    "harness.agent": "harness.cluster.agent",
    "harness.agent_process": "harness.cluster.agent_process",
    "harness.agent_watch": "harness.cluster.agent_process",
    "harness.agent_watch.Watch": "harness.cluster.agent_process.Subscriber",
    "harness.awaited": "harness.cluster.waits",
    "harness.awaited.Awaited": "harness.cluster.waits.Waits",
    "harness.bench": "harness.commands.bench",
    "harness.charts": "harness.load.charts",
    "harness.check": "harness.commands.check",
    "harness.checked": "harness.links.network",
    "harness.checked.Checked": "harness.links.network.LinkNetwork",
    "harness.cluster": "harness.cluster.cluster",
    "harness.cluster_report": "harness.cluster.report",
    "harness.command": "harness.commands.output",
    "harness.command_session": "harness.commands.output",
    "harness.completion": "harness.cli",
    "harness.conditions": "harness.load.document",
    "harness.connections": "harness.processes.sockets",
    "harness.convergence": "harness.cluster.report",
    "harness.cores": "harness.processes.slots",
    "harness.crew": "harness.cluster.parties",
    "harness.crew.Crew": "harness.cluster.parties.Parties",
    "harness.cuts": "harness.faults.cut",
    "harness.datagram_host": "harness.links.link_servers",
    "harness.demo": "harness.commands.demo",
    "harness.doctor": "harness.commands.doctor",
    "harness.documents": "harness.commands.demo",
    "harness.endings": "harness.commands.output",
    "harness.excerpt": "harness.cluster.report",
    "harness.exit_codes": "harness.commands.output",
    "harness.fault": "harness.faults.fault",
    "harness.growth": "harness.cluster.parties",
    "harness.growth.Growth": "harness.cluster.parties.Parties",
    "harness.history_reader": "harness.history.reader",
    "harness.kept_connections": "harness.http_client",
    "harness.link_host": "harness.links.link_servers",
    "harness.links.backend": "harness.links.server",
    "harness.links.build": "harness.links.server_build",
    "harness.links.calls": "harness.links.changes",
    "harness.links.datagrams": "harness.links.proof.datagrams",
    "harness.links.dialects": "harness.links.proof.exchange",
    "harness.links.dialects.Dialect": "harness.links.proof.exchange.ProbeProtocol",
    "harness.links.dialects.http_request": "harness.links.api.http_request",
    "harness.links.effects": "harness.faults.cut",
    "harness.links.effects.HOLD_MS": "harness.links.changes.HOLD_MS",
    "harness.links.effects.effect_of": "harness.links.changes.effect_of",
    "harness.links.effects.effects_seen": "harness.links.changes.effects_seen",
    "harness.links.effects.idle": "harness.links.changes.idle",
    "harness.links.effects.idle_queues": "harness.links.changes.idle_queues",
    "harness.links.effects.is_idle": "harness.links.changes.is_idle",
    "harness.links.effects.toxic_name": "harness.links.changes.toxic_name",
    "harness.links.embedded.addresses": "harness.links.embedded.proxy",
    "harness.links.embedded.api_server": "harness.links.embedded.api",
    "harness.links.embedded.connection": "harness.links.embedded.proxy",
    "harness.links.embedded.endpoint": "harness.links.embedded.proxy",
    "harness.links.embedded.http": "harness.links.embedded.api",
    "harness.links.embedded.kinds": "harness.links.embedded.toxics",
    "harness.links.embedded.link": "harness.links.embedded.proxy",
    "harness.links.embedded.routes": "harness.links.embedded.api",
    "harness.links.ends": "harness.cluster.node",
    "harness.links.fabric": "harness.links.links",
    "harness.links.faults": "harness.faults.ledger",
    "harness.links.faults.Hold": "harness.faults.fault.FaultInForce",
    "harness.links.install": "harness.commands.toxiproxy",
    "harness.links.link": "harness.faults.link",
    "harness.links.locate": "harness.links.server",
    "harness.links.matrix": "harness.links.proof.matrix",
    "harness.links.probe": "harness.links.proof.prober",
    "harness.links.prober": "harness.links.proof.prober",
    "harness.links.probes": "harness.links.proof.exchange",
    "harness.links.probes.is_idle": "harness.links.api.is_idle",
    "harness.links.relay": "harness.links.relay",
    "harness.links.serve": "harness.commands.links",
    "harness.links.targets": "harness.links.proof.targets",
    "harness.links.targets.Target": "harness.faults.link.Target",
    "harness.links.toxiproxy": "harness.links.server",
    "harness.links.verify": "harness.links.proof.matrix",
    "harness.links.wiring": "harness.links.proxies",
    "harness.links.wiring.Wiring": "harness.links.proxies.Proxies",
    "harness.load.attendance": "harness.load.load",
    "harness.load.compare": "harness.commands.compare",
    "harness.load.folder": "harness.load.result",
    "harness.load.helper": "harness.load.load",
    "harness.load.kinds": "harness.load.crowd",
    "harness.load.latencies": "harness.load.result",
    "harness.load.samples": "harness.load.result",
    "harness.load.schedule": "harness.load.plan",
    "harness.load.table": "harness.load.result",
    "harness.members_file": "harness.programs.plan",
    "harness.node": "harness.cluster.node",
    "harness.node_log": "harness.processes.logs",
    "harness.ownership": "harness.cluster.leader",
    "harness.ownership.DEFAULT_GROUP": "harness.client.DEFAULT_GROUP",
    "harness.ownership.grouped_name": "harness.client.grouped_name",
    "harness.patience": "harness.processes.waiting",
    "harness.ports": "harness.processes.ports",
    "harness.processes.family": "harness.processes.launcher",
    "harness.program": "harness.programs.protocol",
    "harness.programs.named": "harness.programs.system",
    "harness.programs.python_process": "harness.programs.code",
    "harness.programs.ready": "harness.programs.foreign",
    "harness.programs.template": "harness.programs.forms",
    "harness.raft": "harness.cluster.leader",
    "harness.recording": "harness.cluster.recording",
    "harness.reuse": "harness.cluster.reuse",
    "harness.session": "harness.cluster.session",
    "harness.slots": "harness.processes.slots",
    "harness.spec": "harness.cluster.spec",
    "harness.stall": "harness.processes.waiting",
    "harness.topologies": "harness.cluster.cluster",
    "harness.up": "harness.commands.up",
    "harness.waiting": "harness.processes.waiting",
    "harness.waits": "harness.cluster.waits",
    "harness.ways": "harness.links.network",
    "harness.ways.Ways": "harness.links.network.LinkNetwork",
    "nodecore.consistency.metadata": "nodecore.consistency.protocol",
    "nodecore.consistency.naming_groups": "nodecore.consistency.service",
    "nodecore.core.answers": "nodecore.core.model.answers",
    "nodecore.core.assembly": "nodecore.core.parts",
    "nodecore.core.beats": "nodecore.core.agenda",
    "nodecore.core.beats.Beats": "nodecore.core.agenda.Heartbeats",
    "nodecore.core.catalogue": "nodecore.core.naming.services",
    "nodecore.core.checksum": "nodecore.core.store",
    "nodecore.core.commands": "nodecore.core.model.commands",
    "nodecore.core.cp_requests": "nodecore.core.persistent.requests",
    "nodecore.core.cp_requests.CpRequests": "nodecore.core.persistent.requests.PersistentRequests",
    "nodecore.core.cp_state": "nodecore.core.persistent.requests",
    "nodecore.core.due": "nodecore.core.agenda",
    "nodecore.core.enquiries": "nodecore.core.model.operations",
    "nodecore.core.events": "nodecore.core.model.events",
    "nodecore.core.findings": "nodecore.core.model.records",
    "nodecore.core.foreign": "nodecore.core.distro.merging",
    "nodecore.core.foreign.Foreign": "nodecore.core.distro.merging.NacosMembers",
    "nodecore.core.health": "nodecore.core.health_checks",
    "nodecore.core.judge": "nodecore.core.naming.instances",
    "nodecore.core.judge.Judge": "nodecore.core.naming.instances.Expiry",
    "nodecore.core.keys": "nodecore.core.model.records",
    "nodecore.core.load": "nodecore.core.distro.initial_load",
    "nodecore.core.members": "nodecore.core.members",
    "nodecore.core.membership": "nodecore.core.member_changes",
    "nodecore.core.messages": "nodecore.core.model.messages",
    "nodecore.core.naming": "nodecore.core.naming.instances",
    "nodecore.core.operations": "nodecore.core.model.operations",
    "nodecore.core.outbox": "nodecore.core.distro.sync",
    "nodecore.core.outward": "nodecore.core.agenda",
    "nodecore.core.overview": "nodecore.core.observer",
    "nodecore.core.peers": "nodecore.core.node",
    "nodecore.core.peers.PeerSide": "nodecore.core.node.Node",
    "nodecore.core.persistent": "nodecore.core.persistent.state_machines",
    "nodecore.core.persistent.changed_metadata": "nodecore.core.model.records.changed_metadata",
    "nodecore.core.plain": "nodecore.core.persistent.state_machines",
    "nodecore.core.probing": "nodecore.core.health_checks",
    "nodecore.core.projection": "nodecore.core.persistent.state_machines",
    "nodecore.core.push": "nodecore.core.naming.push",
    "nodecore.core.records": "nodecore.core.model.records",
    "nodecore.core.replica": "nodecore.core.store",
    "nodecore.core.reports": "nodecore.core.members",
    "nodecore.core.reset": "nodecore.core.observer",
    "nodecore.core.resources": "nodecore.core.store",
    "nodecore.core.ring": "nodecore.core.members",
    "nodecore.core.routing": "nodecore.core.node",
    "nodecore.core.routing.Routing": "nodecore.core.node.Node",
    "nodecore.core.service_records": "nodecore.core.persistent.state_machines",
    "nodecore.core.services": "nodecore.core.naming.services",
    "nodecore.core.store": "nodecore.core.store",
    "nodecore.core.subscribers": "nodecore.core.model.records",
    "nodecore.core.switch_record": "nodecore.core.persistent.state_machines",
    "nodecore.core.switches": "nodecore.core.naming.services",
    "nodecore.core.sync": "nodecore.core.distro.sync",
    "nodecore.core.timers": "nodecore.core.agenda",
    "nodecore.core.verify": "nodecore.core.distro.verify",
    "nodecore.core.writes": "nodecore.core.naming.instances",
    "nodecore.raft.commands": "nodecore.raft.machine",
    "nodecore.raft.journal": "nodecore.raft.storage",
    "nodecore.raft.mending": "nodecore.raft.transport",
    "nodecore.raft.orders": "nodecore.raft.protocol",
    "nodecore.raft.requests": "nodecore.raft.engine",
    "nodecore.raft.status": "nodecore.core.raft.status",
    "nodecore.runtime.arrivals": "nodecore.runtime.loop",
    "nodecore.runtime.counts": "nodecore.runtime.loop",
    "nodecore.runtime.exchange": "nodecore.runtime.peers",
    "nodecore.runtime.listeners": "nodecore.runtime.loop",
    "nodecore.runtime.lookup_watch": "nodecore.runtime.lookup",
    "nodecore.runtime.mysql_check": "nodecore.runtime.probes",
    "nodecore.runtime.probe_talk": "nodecore.runtime.probes",
    "nodecore.runtime.wire.answers": "nodecore.runtime.wire.members",
    "nodecore.runtime.wire.calls": "nodecore.runtime.wire.members",
    "nodecore.runtime.wire.catalog": "nodecore.runtime.wire.client",
    "nodecore.runtime.wire.checks": "nodecore.runtime.wire.bodies",
    "nodecore.runtime.wire.http": "nodecore.runtime.wire.members",
    "nodecore.runtime.wire.listing": "nodecore.runtime.wire.client",
    "nodecore.runtime.wire.metrics": "nodecore.runtime.wire.client",
    "nodecore.runtime.wire.push": "nodecore.runtime.wire.client",
    "nodecore.runtime.wire.records": "nodecore.runtime.wire.bodies",
    "nodecore.runtime.wire.state": "nodecore.runtime.wire.client",
    "nodecore.runtime.wire.values": "nodecore.runtime.wire.bodies",
    "nodecore.web.about_api": "nodecore.web.operator_api",
    "nodecore.web.asking": "nodecore.web.application",
    "nodecore.web.at_once": "nodecore.web.server",
    "nodecore.web.catalog_api": "nodecore.web.operator_api",
    "nodecore.web.changes": "nodecore.web.client_api",
    "nodecore.web.described": "nodecore.web.openapi",
    "nodecore.web.identity": "nodecore.web.application",
    "nodecore.web.observer_api": "nodecore.web.operator_api",
    "nodecore.web.parameters": "nodecore.runtime.wire.parameters",
    "nodecore.web.received": "nodecore.web.application",
    "nodecore.web.replies": "nodecore.web.application",
    "nodecore.web.request": "nodecore.web.application",
}
"""Modules, and names in them, that have another place or name in `cutheal` today."""


def hand_over(package: str) -> None:
    """Let the top-level package of this name give what the one in `cutheal` has."""
    released = ReleasedModule(package)
    released.__spec__ = sys.modules[package].__spec__
    sys.modules[package] = released
    if FINDER not in sys.meta_path:
        sys.meta_path.insert(0, FINDER)  # before those that would find the files, and load them again


def name_of_today(released: str) -> str:
    """Return where the module, or what is in it, is that was released under this name."""
    head, _, rest = released.rpartition(".")
    if released in MOVED:
        return f"cutheal.{MOVED[released]}"
    return f"{name_of_today(head)}.{rest}" if head else f"cutheal.{released}"


def own_folders(package: str) -> list[str]:
    """Return the project's folders of this name that have no __init__.py: a package hides them."""
    folders = [Path(entry, package) for entry in sys.path]
    return [str(own) for own in folders if own.is_dir() and not (own / "__init__.py").exists()]


class ReleasedModule(ModuleType):
    """A module under its released name: it has nothing of its own, and gives the objects of today."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.__path__ = []  # a package, whose modules `ReleasedNames` finds

    def __getattr__(self, name: str) -> object:
        """Return what has this name today, or had it then."""
        if name == "__all__":  # from harness.topology import *
            return [name for name in dir(import_module(name_of_today(self.__name__))) if name[0] != "_"]
        released = f"{self.__name__}.{name}"
        today = name_of_today(released)
        module, _, name_there = today.rpartition(".")
        value = getattr(import_module(module), name_there)
        return import_module(released) if value is sys.modules.get(today) else value


class ReleasedNames(MetaPathFinder, Loader):
    """Finds the modules of released packages."""

    def find_spec(
        self, fullname: str, _path: Sequence[str] | None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return a spec for `harness.X`: of the project's own module, or else of the released one."""
        package = sys.modules.get(fullname.rpartition(".")[0])
        if not isinstance(package, ReleasedModule):
            return None
        return PathFinder.find_spec(fullname, own_folders(package.__name__)) or ModuleSpec(fullname, self)

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        """Make the module that looks up names."""
        return ReleasedModule(spec.name)

    def exec_module(self, module: ModuleType) -> None:
        """Load the module of today: a name that never was one is an ImportError here."""
        import_module(name_of_today(module.__name__))

    def get_code(self, name: str) -> CodeType:
        """Return what `python -m` runs."""
        program = (
            f"import runpy; runpy.run_module({name_of_today(name)!r}, run_name='__main__', alter_sys=True)"
        )
        return compile(program, name, "exec")


FINDER = ReleasedNames()
