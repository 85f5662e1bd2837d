"""Starts and stops the nodes and clients of one cluster, and gives them their addresses and links.

A deployment can outlive a test. When it is reused, the next test gets a new `Cluster` object around it.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from cutheal.execution.ctrl_c import interrupt_deferred
from cutheal.harness.cluster.leaders.leader_finder import LeaderFinder
from cutheal.harness.cluster.node_warnings import NodeWarnings
from cutheal.harness.cluster.nodes.addresses import check_cut
from cutheal.harness.cluster.nodes.environment import is_same_environment
from cutheal.harness.cluster.nodes.host import Host
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.nodes.state import UP, NodeState
from cutheal.harness.cluster.placement import Placement
from cutheal.harness.cluster.roster import CheckedServer, ClientProcess, Roster
from cutheal.harness.cluster.secret import cluster_secret
from cutheal.harness.cluster.start_order import OrderedStart
from cutheal.harness.cluster.waiting.waits import Waits
from cutheal.harness.faults.active import ActiveFault, FaultCallback
from cutheal.harness.machine.cpus.cpu_quota import usable_cores
from cutheal.harness.machine.cpus.slots import ExtraSlots
from cutheal.harness.machine.launcher.launcher_client import Launcher
from cutheal.harness.machine.logs.logs import Mark
from cutheal.harness.machine.logs.node_log import Arrivals, NodeLog
from cutheal.harness.machine.processes import LauncherDied, Process
from cutheal.harness.machine.processes.process import KILL_TIMEOUT_REAL_S, ProcessState, stop_processes
from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.timeout_policy import TimeoutPolicy
from cutheal.harness.network.interface import Network
from cutheal.harness.network.modes import require_proxies
from cutheal.harness.plan.cluster_plan import ClusterPlan
from cutheal.harness.plan.group import Part
from cutheal.harness.plan.node_spec import NodeSpec
from cutheal.harness.programs.distributed import HostPort
from cutheal.harness.programs.node_plan import Address, NodePlan, Ports
from cutheal.harness.programs.protocol import Capability
from cutheal.harness.resolver.settings import check_fits

if TYPE_CHECKING:
    from cutheal.harness.cluster.nodes.disk import NodeDisk

# ruff: noqa: PLC0415 - an optional part is imported when a test first uses it

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

START_WITHIN_S = 200.0
"""The scaled seconds that a new node has to respond. A cluster gets as long."""


class Deployment(Roster):
    """The processes, ports, disks and links of one cluster."""

    def __init__(  # noqa: PLR0913 - these are the resources of the session that a cluster uses
        self,
        plan: ClusterPlan,
        *,
        timeouts: TimeoutPolicy,
        links: Network,
        seed: int,
        log_level: str,
        directory: Path,
        launcher: Launcher,
        ports: Reservations,
        slots: ExtraSlots,
        on_progress: Callable[[str], None],
        environment: Mapping[str, str],
    ) -> None:
        super().__init__(plan, timeouts, links)
        self.seed = seed
        """The seed for clients and random partitions. It changes when another test reuses the deployment."""
        self.placement = Placement(seed)
        """What has decided its addresses. The session completes this when the nodes have been created."""
        self.directory = directory
        self.on_fault: FaultCallback = lambda _: None
        """Records a clock or disk fault. The current `Cluster` sets it."""
        self.leaders = LeaderFinder(self)
        """Finds the nodes for the primary addresses. The current `Cluster` sets its own."""
        self.node_warnings = NodeWarnings(directory)
        self._environment = environment
        self._log_level = log_level
        self._launcher = launcher
        self._ports = ports
        self._slots = slots
        self._on_progress = on_progress
        self._secret = cluster_secret(seed)
        self._initial_nodes: list[Node] = []
        self.room = plan.nodes_max
        """The number of nodes for which slots were reserved at the start."""
        self._doors: dict[str, Mapping[str, Address]] = {}
        """The advertised addresses of every node that the cluster has had."""
        self._disks: list[NodeDisk] = []
        self._unreusable_because: str | None = None
        self._cleanup = ExitStack()
        """Releases everything but processes and links: the disks' ports, and the watcher of the logs."""

    @property
    def pids(self) -> list[int]:
        """The IDs of all processes of this cluster."""
        endpoint_pids = [endpoint.pid for endpoint in self.nodes_and_clients]
        disk_pids = [disk.process.pid for disk in self._disks]
        return endpoint_pids + disk_pids + self.links.pids

    def start_nodes(self) -> None:
        """Create the initial nodes, and start all of those at once that wait for no other."""
        if self.proxies:
            self.proxies.follow(self._root_pids, self._check_cut)
        self._initial_nodes = self._create_nodes(self.plan.specs)
        for key, part in self.systems.items():
            self._create_primary(key, part)
        self.write_members_files(self._initial_nodes)
        first = {step.names[0] for step in self.plan.start_steps if not step.needs_ready}
        self._start_initial([node for node in self._initial_nodes if node.name in first])
        if not all(spec.logs_timestamps for spec in self.plan.specs):
            self._cleanup.callback(Arrivals(lambda: [node.log for node in self.nodes]).close)

    def _create_primary(self, key: str, part: Part) -> None:
        from cutheal.harness.cluster.systems.formation import Formation
        from cutheal.harness.cluster.systems.primary_address import PrimaryAddress

        def find_primary(current: str | None) -> str | None:
            return Formation(self, self.leaders, part).primary(current)

        servers = part.voters or part.writers
        server = next(node for node in self._initial_nodes if node.name in servers)
        forwarder, port = self.links.forwarder_of(server.name, str(part)), Address(server.address).port
        address = HostPort(forwarder.reserve_primary(port), port)
        name = part.primary_name if self.links.uses_namespaces else address.host
        if part.primary_url(address) is not None and name not in self.links.names:
            self.primaries[key] = PrimaryAddress(forwarder, address, name, find_primary)

    def finish_start(self, cluster: object, within_s: float) -> None:
        """Start the nodes that wait for others, and call each `form=` with the cluster and its nodes."""
        order = OrderedStart(self.plan.start_steps, self._initial_nodes, Waits(self), within_s)
        order.run(lambda node: self._start_initial([node]), lambda form, nodes: form(cluster, nodes))

    def _start_initial(self, nodes: Sequence[Node]) -> None:
        prepared = {node.state.spec.family for node in self.nodes}
        for node in nodes:
            spec = node.state.spec
            if spec.before and spec.family not in prepared:
                node.lifecycle.run_before(spec.before)
                prepared.add(spec.family)
        self.node_warnings.on_start()
        launches = [node.lifecycle.launch() for node in nodes]
        with interrupt_deferred():
            for node, process in zip(nodes, self._launcher.spawn_all(launches), strict=True):
                node.lifecycle.adopt_process(process)
            self.nodes = [node for node in self._initial_nodes if node.state.last_process]
        if self.proxies:
            self.proxies.refresh_processes()

    def make_room(self, count: int, *, may_overload: bool) -> None:
        """Take the slots for a number of nodes. Raises BadSpec and NoFreeSlots."""
        check_fits(count, self.timeouts.time_scale, usable_cores(), self.plan.calls_per_pair_s)
        self._slots.fit(count, may_overload=may_overload)

    def create_member(self, spec: NodeSpec) -> Node:
        """Create a further node and its links, without starting it."""
        (node,) = self._create_nodes([spec])
        node.plan = replace(node.plan, is_added=True)
        self._change_plan(self.plan.with_node(spec))
        return node

    def start_member(self, node: Node) -> None:
        """Start the node of `create_member`. If all nodes follow a ring, they are kept in its order."""
        with interrupt_deferred():
            node.lifecycle.adopt_process(self._launcher.spawn(node.lifecycle.launch()))
            node.conditions[:] = node.conditions[-1:]  # It did not run while the others were being told.
            nodes, is_ring = [*self.nodes, node], Capability.GROWTH in self.plan.capabilities
            self.nodes = sorted(nodes, key=lambda node: node.address) if is_ring else nodes
        node.state.part = self.plan.spec_of(node.name).part
        node.lifecycle.announce_process()

    def dismiss(self, node: Node) -> None:
        """Take a node out of the plan and the list of nodes, but leave its process and its links."""
        if node in self.nodes:
            self.nodes = [other for other in self.nodes if other is not node]
            self.removed.append(node)
        if node.name in self.plan.nodes:
            self._change_plan(self.plan.without_node(node.name))

    def retire(self, node: Node) -> None:
        """Dismiss a node, stop its process if it has one, and remove its links. Its ports stay reserved."""
        if node.state.last_process:
            node.lifecycle.retire()
        self.dismiss(node)
        self.links.remove(node.name)
        self._slots.fit(len(self.nodes))

    def check_name_is_free(self, name: str) -> None:
        """Raise ValueError if an endpoint has this name."""
        if any(endpoint.name == name for endpoint in self.endpoints):
            raise ValueError(f"{name!r} is taken: every endpoint of a cluster needs a unique name")

    def fork_client(self, name: str, entry: str, argument: str) -> tuple[Process, NodeLog]:
        """Start the process of a client that calls `entry`, a function as "module:function"."""
        return self._launcher.fork(name, self.directory, entry, argument), self._log(name)

    def add_client(self, client: ClientProcess) -> None:
        """Make a client an endpoint, which is stopped along with the cluster."""
        self.clients.append(client)

    def host(self, name: str) -> Host:
        """Return the network namespace of this name, and create it if there is none."""
        hosts = self.links.require_hosts(f"cluster.host({name!r})")
        for host in self.hosts:
            if host.name == name:
                return host
        if name not in hosts.names and name not in hosts.guests:
            hosts.add([name])
            self.hosts.append(Host(name, hosts, self._launcher, self.directory))
        node = next((node for node in self.nodes if node.name == name), None)
        return Host(name, hosts, self._launcher, self.directory, node)

    def link_checked_server(self, server: CheckedServer) -> None:
        """Link every node to a server, and add that link to the node's plan."""
        self.check_name_is_free(server.name)
        paused = [node.name for node in self.nodes if node.condition is ProcessState.PAUSED]
        if paused:
            raise ValueError(f"{', '.join(paused)} cannot be reconfigured while paused; resume it first")
        require_proxies(self.links, f"cluster.probe_links({server.address!r})").check(
            server.address, server.name
        )
        self.servers.append(server)
        for node in self.nodes:
            node.plan = self.links.plan_with(node.plan, self.node_addresses)

    def mark_unreusable(self, reason: str) -> None:
        """Record something that a reset cannot undo, so that no other test gets this cluster."""
        self._unreusable_because = reason

    def suits(self, environment: Mapping[str, str]) -> bool:
        """Return whether its nodes would be the same if a test with these variables had started them."""
        has_inherited = any(node.lifecycle.has_inherited for node in self.nodes)
        return not has_inherited or is_same_environment(self._environment, environment)

    def reuse_obstacles(self) -> list[str]:
        """Return the reasons why no other test may get this cluster, however it is reset."""
        obstacles = {
            "it is closed": self.is_closed,
            "a node was upgraded": any(map(self._is_upgraded, self.nodes)),
            "a thread of a node has died": self.node_warnings.has_lost_thread,
            "a link is still cut": bool(self.links.describe_cut_links()),
        }
        if self._unreusable_because is not None:
            obstacles[self._unreusable_because] = True
        return [reason for reason, applies in obstacles.items() if applies]

    def kill_clients(self) -> None:
        """Kill every client and remove its links."""
        for client in self.clients:
            client.process.kill()
        for client in self.clients:
            client.process.wait(KILL_TIMEOUT_REAL_S)
            self.links.remove(client.name)

    def reset_for_reuse(self, log_marks: Mapping[str, Mark]) -> None:
        """Discard the clients that were killed, and truncate each node's log to its mark."""
        for client in self.clients:
            client.log.path.unlink(missing_ok=True)
        self.clients.clear()
        for node in self.nodes:
            node.lifecycle.reset_for_reuse(log_marks[node.name])

    def close(self) -> None:
        """Kill every process, remove every link, and release every port.

        All steps run, even if Ctrl-C interrupts one, or if the launcher has died along with all processes.
        """
        if self.is_closed:
            return
        with suppress(LauncherDied), ExitStack() as steps:
            steps.callback(self._release_resources)
            steps.callback(self.links.close)
            for primary in self.primaries.values():
                steps.callback(primary.close)
            steps.callback(self._kill_processes)
            self.node_warnings.look()
            for node in self.nodes:
                node.lifecycle.crashes.settle(includes_start=False)

    @staticmethod
    def _is_upgraded(node: Node) -> bool:
        """Return whether a node has ever run another program, which may have converted its data."""
        return bool(node.state.upgrade_times)

    def _kill_processes(self) -> None:
        running = [node for node in self.nodes if node.state.condition in UP]
        for node in self.nodes:
            node.state.is_closed = True
        if self.links.uses_namespaces:  # One call for all, because each call to an engine is slow.
            self.links.require_hosts("close").remove_containers()
        with ExitStack() as disk_overrides:  # A process cannot exit while it waits for a slow disk.
            for disk in self._disks:
                disk_overrides.enter_context(disk.delays_suspended())
            stop_processes([endpoint.process for endpoint in self.nodes_and_clients], KILL_TIMEOUT_REAL_S)
        stop_processes([disk.process for disk in self._disks], KILL_TIMEOUT_REAL_S)
        for node in running:  # The test's last request may have crashed it just now.
            node.lifecycle.crashes.examine_stop(node.process.wait(KILL_TIMEOUT_REAL_S), was_killed=False)

    def _release_resources(self) -> None:
        self.is_closed = True
        self._cleanup.close()
        for node in (*self.nodes, *self.removed):
            node.close()

    def _change_plan(self, plan: ClusterPlan) -> None:
        self.plan = plan
        for node in self.nodes:
            node.state.part = plan.spec_of(node.name).part
        self.mark_unreusable("nodes were added or removed")

    def _create_nodes(self, specs: Sequence[NodeSpec]) -> list[Node]:
        """Assign addresses to new nodes, ascending in the order of their names, and create their links."""
        ports = self.links.open(specs)
        return [self._create_node(spec, ports[spec.name]) for spec in specs]

    def _create_node(self, spec: NodeSpec, ports: Ports) -> Node:
        name, is_container = spec.name, spec.container is not None
        has_disk = self.plan.disk and (not is_container or _can_mount_in_containers())
        plan = NodePlan(
            name=name,
            client_address=ports.doors.get("", ports.client),
            listen_address=ports.client,
            ports=ports.named,
            peer_address=ports.peer,
            members=(ports.client,),
            dial=(),
            time_scale=self.timeouts.time_scale if self.speed == 1 else 1.0,
            options=spec.variant.options,
            identity=self._secret,
            config=self.plan.config,
            log_level=self._log_level,
            data_dir=str(self.directory / name),
            disk=has_disk,
            members_file=str(self.directory / f"{name}.members"),
        )
        log = self._log(name)
        state = NodeState(plan, spec, self.links, log, self._record_fault, self._on_progress)
        node = Node(state, self._launcher)
        node.lifecycle.environment = self._environment
        node.lifecycle.before_fault = self.node_warnings.before_fault
        self.node_warnings.watch(node)
        node.data_dir.mkdir(parents=True)
        if state.part:
            self._join_system(node, state.part)
        if has_disk:
            self._attach_disk(node, plan, is_container=is_container)
        return node

    def _join_system(self, node: Node, part: Part) -> None:
        from cutheal.harness.cluster.systems.membership import SystemMembership
        from cutheal.harness.cluster.systems.own_connections import OwnConnections

        node.injector.membership = SystemMembership(self, part, node)
        self.own_connections[node.name] = OwnConnections(Address(node.address).host)

    def _attach_disk(self, node: Node, plan: NodePlan, *, is_container: bool) -> None:
        from cutheal.harness.cluster.nodes.disk import NodeDisk
        from cutheal.harness.machine.containers.engine import find_engine
        from cutheal.harness.machine.disks.sync_interception import sync_warning

        (address,) = self._ports.reserve(1)
        self._cleanup.callback(self._ports.release, [address])
        node.disk = NodeDisk(
            node.name, node.data_dir, address, self._launcher, self._record_fault, self.speed
        )
        if is_container:
            node.disk.sync_warning = sync_warning(plan.disk_server, is_podman=find_engine().is_podman)
        self._disks.append(node.disk)

    def write_members_files(self, members: Sequence[Node]) -> None:
        """Rewrite the members file of each of these nodes. One that is down or paused reads it later."""
        ring = sorted(members, key=lambda node: node.address)
        addresses = {node.name: node.address for node in ring}
        in_order = {node.name: node.address for node in members}
        for_clients = {key: part.client_addresses(in_order) for key, part in self.systems.items()}
        primaries = {key: primary.for_hosts for key, primary in self.primaries.items()}
        for_clients |= {
            key: [primaries[key]] for key in primaries if self.systems[key].system.has_one_address
        }
        for node in ring:
            self._doors |= node.plan.doors
            node.plan = replace(
                self.links.plan_with(node.plan, addresses),
                former_links=self._links_of_former(node, addresses),
                former_doors={name: doors for name, doors in self._doors.items() if name not in addresses},
                urls={key: part.url(for_clients[key]) for key, part in self.systems.items()},
                addresses={key: tuple(map(Address, listed)) for key, listed in for_clients.items()},
                primary_urls={key: str(self.systems[key].primary_url(primaries[key])) for key in primaries},
                primary_addresses={key: Address(address) for key, address in primaries.items()},
            )
            node.plan.write_members_file()

    def _links_of_former(self, node: Node, members: Collection[str]) -> dict[str, Address]:
        """Return a link for each node that has left. A node that came later gets that node's own address."""
        own = {name: link for name, link in node.plan.links.items() if name not in members}
        unknown = {other.name: Address(other.address) for other in self.removed}
        return unknown | dict(node.plan.former_links) | own

    def _record_fault(self, fault: ActiveFault) -> None:
        self.on_fault(fault)  # This is looked up on each call, because it changes when the cluster is reused.

    def _check_cut(self, cut: str, affected: Collection[str]) -> None:
        for node in self.nodes:
            check_cut(node.state, cut, concerns=node.name in affected)

    def _root_pids(self) -> dict[str, list[int]]:
        """Return the root of the process tree of each live node and client."""
        alive = [
            endpoint for endpoint in (*self.nodes_and_clients, *self.removed) if endpoint.process.is_alive
        ]
        roots = {endpoint.name: [endpoint.process.root_pid] for endpoint in alive}
        for node in self._initial_nodes:
            if process := node.lifecycle.before_process:
                roots[node.name] = [process.root_pid]
        return roots

    def _log(self, name: str) -> NodeLog:
        return NodeLog(self.directory / f"{name}.log", self.timeouts)


def _can_mount_in_containers() -> bool:
    from cutheal.harness.machine.containers.engine import find_engine
    from cutheal.harness.machine.disks.mount import can_attach_for

    return can_attach_for(find_engine())
