"""The implementation of the cluster's `Network` protocol for namespace mode.

This module gives each node a host, addresses and ports. The cuts are in the base class, `SwitchFaults`.
"""

import socket
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from msgspec import structs

from cutheal.harness.machine.processes import Launch
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.network.forwarding.message_log import CapturedMessage
from cutheal.harness.network.namespaces.hosts.hosts import Hosts
from cutheal.harness.network.namespaces.packet_matrix import PacketMatrix
from cutheal.harness.network.namespaces.switch_faults import SwitchFaults, switch_must_respond
from cutheal.harness.plan.node_spec import NodeSpec
from cutheal.harness.programs.node_plan import Address, NodePlan, Ports
from cutheal.harness.programs.protocol import ProgramError

FIRST_DEFAULT_PORT = 8000
"""Ports for which a program names no number are assigned from this one upward."""

_CLIENT_PORT = ""
"""A program's main port has the empty name."""

_PEER_PORT = "peer port"
"""The space keeps this name from colliding with a program's named ports."""


class NamespaceNetwork(SwitchFaults):
    """Connects the nodes of one cluster through a virtual switch. It is `cluster.links` with `netns=True`."""

    title = "switch"
    uses_namespaces = True

    def __init__(self, hosts: Hosts) -> None:
        super().__init__(hosts)
        self.time = hosts.time
        self._specs: dict[str, NodeSpec] = {}
        self._ports: dict[str, Ports] = {}
        self._outside_addresses: set[str] = set()
        self._not_running: set[str] = set()

    @property
    def names(self) -> list[str]:
        """The names of all hosts: those of nodes and clients, and the test host."""
        return list(self.hosts.names)

    @property
    def pids(self) -> list[int]:
        """The pids of the processes that run the network."""
        return self.hosts.pids

    def require_hosts(self, call: str) -> Hosts:  # noqa: ARG002 - required by the protocol
        """Return the hosts."""
        return self.hosts

    def forwarder_of(self, node: str, call: str) -> Hosts:  # noqa: ARG002 - required by the protocol
        """Return the hosts, whose port forwarder serves every node."""
        return self.hosts

    def open(self, nodes: Sequence[NodeSpec]) -> dict[str, Ports]:
        """Create the hosts of new nodes, and return the addresses on which each node is to listen."""
        self._specs |= {spec.name: spec for spec in nodes}
        processes: list[str] = []
        containers: dict[str, tuple[str, ...]] = {}
        for spec in nodes:
            host = (spec.container and spec.container.on_host_of) or spec.name
            if spec.needs_single_address and spec.needs_single_address(spec.name):
                self.hosts.consul_hosts.add(host)
            if spec.container is None:
                processes.append(spec.name)
            elif spec.container.on_host_of:
                self.hosts.guests[spec.name] = host
            else:
                hostname, *aliases = spec.container.host_names
                containers[spec.name] = (hostname or spec.name, *aliases)
        self.hosts.add(processes)
        self.hosts.add_outside_servers(self._new_outside_servers(nodes))
        if containers:
            self.hosts.add_for_containers(containers)
        new_ports = {spec.name: self._assign_ports(spec) for spec in nodes}
        self._ports |= new_ports
        return new_ports

    def plan_with(self, plan: NodePlan, members: Iterable[str]) -> NodePlan:
        """Return a node's plan with the addresses of these members, which include the node itself."""
        spec = self._specs[plan.name]
        replicas = [name for name in members if self._specs[name].family == spec.family]
        addresses = {name: self._ports[name].client for name in replicas}
        links = {name: Address(self._ports[name].peer) for name in members if name != plan.name}
        others = [name for name in replicas if name != plan.name]
        _, dilation_prefix = self.time.wrap(None, ())
        return replace(
            plan,
            members=tuple(addresses.values()),
            dial=tuple((addresses[name], str(links[name])) for name in others),
            port_dial={
                port: tuple((addresses[name], str(self._ports[name].named[port])) for name in others)
                for port in map(str, spec.variant.channels)
            },
            links=links,
            doors={name: self._ports[name].doors for name in members},
            container=self.hosts.container(plan.name),
            files=self.hosts.files,
            own_time=dilation_prefix,
        )

    def reached(self, plan: NodePlan) -> NodePlan:
        """Return the plan with the addresses at which the test reaches the node."""
        for_test = self.hosts.address_for_test
        return replace(
            plan,
            listen_address=for_test(plan.name, plan.address),
            peer_address=for_test(plan.name, plan.peer_address),
            ports={name: for_test(plan.name, address) for name, address in plan.ports.items()},
        )

    def place(self, launch: Launch) -> Launch:
        """Return a launch that starts on the node's host, under the cluster's time dilation."""
        if launch.container:  # its command line already takes care of both
            return launch
        entry, argv = self.time.wrap(launch.entry, launch.argv)
        if launch.user and argv != launch.argv:
            argv = (self.hosts.shim_for(launch.user), *argv[1:])
        return structs.replace(
            launch,
            entry=entry,
            argv=argv,
            namespaces=self.hosts.namespaces_of(launch.name),
            destinations=None,
        )

    def listening(self, name: str) -> dict[int, str]:
        """Return the IP address of each listening port of a node's host."""
        return self.hosts.listening(name)

    def node_died(self, endpoint: str) -> None:
        """Record that a node has exited. Its host remains, and the kernel refuses connections to it."""
        self._not_running.add(endpoint)

    def node_started(self, endpoint: str) -> None:
        """Record that a node is running again."""
        self._not_running.discard(endpoint)

    def set_condition(self, endpoint: str, condition: str) -> None:
        """Record the state of an endpoint's process."""
        if condition == ProcessState.RUNNING:
            self._not_running.discard(endpoint)
        else:
            self._not_running.add(endpoint)

    def remove(self, endpoint: str) -> None:
        """Forget an endpoint that has left the cluster."""
        self._not_running.discard(endpoint)

    def no_faults_active(self) -> bool:
        """Whether no cut is active, and no endpoint is dead or paused."""
        return not (self._faults or self._watch_ids or self._not_running)

    def verify(self, answered: Collection[str] = ()) -> PacketMatrix:  # noqa: ARG002 - required by the protocol
        """Return the rules that the switch reports as active. Raises LinkServerDied if it is gone."""
        return self.matrix()

    def messages(self, since_ns: int = 0) -> tuple[CapturedMessage, ...]:
        """Return the most recent messages between hosts, or none if the switch is gone."""
        with suppress(OSError):
            return self.hosts.switch.messages(since_ns)
        return ()

    def capture(self, path: Path) -> int:
        """Write the most recent packets to a pcapng file, and return their number."""
        with switch_must_respond():
            return self.hosts.switch.capture(path.absolute())

    def close(self) -> None:
        """Shut down the hosts."""
        try:
            with suppress(OSError, ValueError):  # the switch has exited already
                self.reset_half_open()
        finally:
            self.hosts.close()

    def _new_outside_servers(self, nodes: Sequence[NodeSpec]) -> dict[str, tuple[str, int]]:
        """Resolve the `outside=` servers of these nodes that have no host yet."""
        declared: dict[str, str] = {}
        for spec in nodes:
            declared |= spec.container.outside if spec.container else {}
        new = {address: real for address, real in declared.items() if address not in self._outside_addresses}
        self._outside_addresses.update(new)
        servers = {}
        for address, real_address in new.items():
            name = address.rpartition(":")[0]
            if name in self._specs or name in self.hosts.names:
                raise ProgramError(f"outside: {address}: a node or the test host is already named {name}")
            real_host, _, real_port = real_address.rpartition(":")
            try:
                servers[address] = (socket.gethostbyname(real_host), int(real_port))
            except OSError as error:
                raise ProgramError(f"outside: {real_address}: {error.strerror}") from None
        return servers

    def _assign_ports(self, spec: NodeSpec) -> Ports:
        declared = {**spec.ports, **dict.fromkeys(map(str, spec.variant.channels), 0)}
        numbers = _port_numbers(declared, has_peer_port=spec.program.has_peer_port)
        ip = self.hosts.address(spec.name)
        addresses = {name: Address(f"{ip}:{number}") for name, number in numbers.items()}
        client = addresses[_CLIENT_PORT]
        peer = addresses.pop(_PEER_PORT, client)
        named = {name: address for name, address in addresses.items() if name != _CLIENT_PORT}
        return Ports(client=client, peer=peer, named=named, doors=addresses)


def host_names(nodes: Sequence[NodeSpec]) -> list[str]:
    """Return every name by which one of these nodes is resolved, including the aliases of containers."""
    aliases = [alias for spec in nodes if spec.container for alias in spec.container.host_names]
    return [*(spec.name for spec in nodes), *aliases]


def _port_numbers(declared: Mapping[str, int], *, has_peer_port: bool) -> dict[str, int]:
    """Return the number of each port by its name: the declared number, or else the next free one."""
    names = [_CLIENT_PORT]
    if has_peer_port:
        names.append(_PEER_PORT)
    names += [name for name in declared if name != _CLIENT_PORT]
    candidates = range(FIRST_DEFAULT_PORT, FIRST_DEFAULT_PORT + 1000)
    free = (number for number in candidates if number not in declared.values())
    return {name: declared.get(name) or next(free) for name in names}
