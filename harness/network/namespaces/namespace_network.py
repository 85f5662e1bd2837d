"""The implementation of the cluster's `Network` protocol for namespace mode.

This module gives each node a host, addresses and ports. The cuts are in the base class, `SwitchFaults`.
"""

import socket
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import NoReturn

from msgspec import structs

from cutheal.harness.faults.node_links import Link
from cutheal.harness.machine.processes import Launch
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.network.forwarding.message_log import CapturedMessage
from cutheal.harness.network.namespaces.hosts.consul import is_consul_without_address
from cutheal.harness.network.namespaces.hosts.hosts import Hosts
from cutheal.harness.network.namespaces.packet_matrix import PacketMatrix
from cutheal.harness.network.namespaces.switch_faults import SwitchFaults, switch_must_respond
from cutheal.harness.programs import protocol
from cutheal.harness.programs.plan import Address, NodePlan, Ports
from cutheal.harness.programs.protocol import Program, ProgramError, Unsupported
from cutheal.harness.programs.system import program_of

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
    links: tuple[Link, ...] = ()

    def __init__(self, hosts: Hosts, program: Program, channels_of: Callable[[str], Iterable[str]]) -> None:
        super().__init__(hosts)
        self.time = hosts.time
        self.on_restored: Callable[[], object] = lambda: None
        """This is never called, because the switch is never replaced."""
        self._program = program
        self._channels_of = channels_of
        """Returns the names of the further ports on which a node serves the others."""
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

    def open(self, names: Sequence[str]) -> dict[str, Ports]:
        """Create the hosts of new nodes, and return the addresses on which each node is to listen."""
        processes: list[str] = []
        containers: dict[str, tuple[str, ...]] = {}
        for name in names:
            program = program_of(self._program, name)
            if is_consul_without_address(program, name):
                self.hosts.consul_hosts.add(protocol.host_of(program) or name)
            if shared_host := protocol.host_of(program):
                self.hosts.guests[name] = shared_host
            elif container_names := protocol.names_of_container(program):
                hostname, *aliases = container_names
                containers[name] = (hostname or name, *aliases)
            else:
                processes.append(name)
        self.hosts.add(processes)
        self.hosts.add_outside_servers(self._new_outside_servers(names))
        if containers:
            self.hosts.add_for_containers(containers)
        new_ports = {name: self._assign_ports(name) for name in names}
        self._ports |= new_ports
        return new_ports

    def plan_with(self, plan: NodePlan, members: Iterable[str]) -> NodePlan:
        """Return a node's plan with the addresses of these members, which include the node itself."""
        program = program_of(self._program, plan.name)
        replicas = [name for name in members if program_of(self._program, name) == program]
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
                for port in map(str, self._channels_of(plan.name))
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

    def port_of(self, name: str, port: int) -> int:
        """Return the port on localhost that is forwarded to a node's port."""
        return self.hosts.port_of(name, port)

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

    def remove_containers(self) -> None:
        """Remove all containers in a single call, because each call to an engine is slow."""
        self.hosts.remove_containers()

    def close(self) -> None:
        """Shut down the hosts."""
        try:
            with suppress(OSError, ValueError):  # the switch has exited already
                self.reset_half_open()
        finally:
            self.hosts.close()

    def _new_outside_servers(self, nodes: Sequence[str]) -> dict[str, tuple[str, int]]:
        """Resolve the `outside=` servers of these nodes that have no host yet."""
        declared: dict[str, str] = {}
        for node in nodes:
            declared |= protocol.ways_out(program_of(self._program, node))
        new = {address: real for address, real in declared.items() if address not in self._outside_addresses}
        self._outside_addresses.update(new)
        servers = {}
        for address, real_address in new.items():
            name = address.rpartition(":")[0]
            if name in nodes or name in self.hosts.names:
                raise ProgramError(f"outside: {address}: a node or the test host is already named {name}")
            real_host, _, real_port = real_address.rpartition(":")
            try:
                servers[address] = (socket.gethostbyname(real_host), int(real_port))
            except OSError as error:
                raise ProgramError(f"outside: {real_address}: {error.strerror}") from None
        return servers

    def _assign_ports(self, node: str) -> Ports:
        program = program_of(self._program, node)
        declared = {**protocol.ports_of(program), **dict.fromkeys(map(str, self._channels_of(node)), 0)}
        numbers = _port_numbers(declared, has_peer_port=program.has_peer_port)
        ip = self.hosts.address(node)
        addresses = {name: Address(f"{ip}:{number}") for name, number in numbers.items()}
        client = addresses[_CLIENT_PORT]
        peer = addresses.pop(_PEER_PORT, client)
        named = {name: address for name, address in addresses.items() if name != _CLIENT_PORT}
        return Ports(client=client, peer=peer, named=named, doors=addresses)

    # The rest of the protocol concerns proxies, which namespace mode does not have.

    @property
    def server(self) -> NoReturn:
        """Raise Unsupported."""
        raise _needs_proxies("links.server")

    def toxiproxy(self) -> NoReturn:
        """Raise Unsupported."""
        raise _needs_proxies("cluster.toxiproxy")

    def proxy_name(self, link: object) -> NoReturn:
        """Raise Unsupported."""
        raise _needs_proxies(f"links.proxy_name({link})")

    def check(self, address: str, name: str) -> NoReturn:  # noqa: ARG002 - required by the protocol
        """Raise Unsupported. An instance that nodes health-check runs on a host instead."""
        raise _needs_proxies(f"cluster.probe_links({address!r})")

    def link_client(self, name: str, nodes: object) -> NoReturn:  # noqa: ARG002 - required by the protocol
        """Raise Unsupported. A client runs on a host instead."""
        raise Unsupported(
            f"the client {name} cannot have proxied links with netns=True; use cluster.host({name!r}), "
            "which gives a client its own network namespace"
        )

    def open_datagram_links(self, client: str, nodes: object) -> NoReturn:
        """Raise Unsupported, as `link_client` does."""
        self.link_client(client, nodes)

    def forward_datagrams(self, client: str, listening: object, can_answer: object) -> None:
        """Do nothing, because there are no clients."""

    def follow(self, roots: object, check_cut: object) -> None:
        """Do nothing. Processes need no watching, because no packet can get around the switch."""

    def refresh_processes(self) -> None:
        """Do nothing, for the same reason as `follow`."""

    def revive(self) -> None:
        """Do nothing. If the switch dies, the test fails."""

    def restore(self, api: object) -> None:
        """Do nothing, because a restart of the proxy backend does not affect the switch."""


def host_names(program: Program, nodes: Sequence[str]) -> list[str]:
    """Return every name by which one of these nodes is resolved, including the aliases of containers."""
    aliases = [alias for node in nodes for alias in protocol.names_of_container(program_of(program, node))]
    return [*nodes, *aliases]


def _port_numbers(declared: Mapping[str, int], *, has_peer_port: bool) -> dict[str, int]:
    """Return the number of each port by its name: the declared number, or else the next free one."""
    names = [_CLIENT_PORT]
    if has_peer_port:
        names.append(_PEER_PORT)
    names += [name for name in declared if name != _CLIENT_PORT]
    candidates = range(FIRST_DEFAULT_PORT, FIRST_DEFAULT_PORT + 1000)
    free = (number for number in candidates if number not in declared.values())
    return {name: declared.get(name) or next(free) for name in names}


def _needs_proxies(call: str) -> Unsupported:
    return Unsupported(
        f"{call} is not available with netns=True, where nodes are connected by a switch, not by proxies"
    )
