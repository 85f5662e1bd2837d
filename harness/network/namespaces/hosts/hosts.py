"""Manages the hosts of one cluster from the test's process.

`Hosts` starts the switch and the port forwarder, creates hosts, and assigns their addresses and names.
"""

import os
import pwd
import shutil
import socket
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain, count
from pathlib import Path
from random import Random
from threading import Lock

from cutheal.harness.machine.clocks.dilation import REAL_TIME, SHIM, SHIM_IN_CONTAINER, ClusterTime
from cutheal.harness.machine.containers.engine import (
    HOLDER_IMAGE,
    HOST_MACHINE_NAMES,
    Engine,
    EngineRefused,
    find_engine,
)
from cutheal.harness.machine.containers.reaper import start_reaper
from cutheal.harness.machine.control_channel import CommandClient
from cutheal.harness.machine.launcher.launcher_client import Launcher
from cutheal.harness.machine.processes import Launch, Process, ProcessDied
from cutheal.harness.machine.processes.launch_spec import NamespaceSpec
from cutheal.harness.machine.processes.process import (
    KILL_TIMEOUT_REAL_S,
    stop_processes,
    wait_until_reachable,
)
from cutheal.harness.machine.processes.users import closed_parent
from cutheal.harness.machine.sockets.host_sockets import socket_on
from cutheal.harness.machine.sockets.ports import HOST, Reservations
from cutheal.harness.machine.sockets.sockets import Activity, SocketAddress
from cutheal.harness.machine.waits.waiting import wait_for
from cutheal.harness.network.forwarding.client_records import ForwardedConnection
from cutheal.harness.network.forwarding.forwarded_primary import Primary
from cutheal.harness.network.namespaces.hosts.bypass import ForwardedPortAudit
from cutheal.harness.network.namespaces.hosts.holder_launch import holder_error, holder_launch
from cutheal.harness.network.namespaces.hosts.host_files import HostAddresses, HostFiles
from cutheal.harness.network.namespaces.hosts.reserved_ranges import reserve_pids, reserve_subnet
from cutheal.harness.network.namespaces.hosts.unavailable import NamespacesUnavailable
from cutheal.harness.network.namespaces.switch.switch_control import SwitchControl
from cutheal.harness.network.namespaces.tun_device import set_rto_min

SWITCH_ENTRY = "cutheal.harness.network.namespaces.switch.switch_server:main"
FORWARDER_ENTRY = "cutheal.harness.network.namespaces.port_forwarder.port_forwarder:main"

HOLDER_START_TIMEOUT_REAL_S = 60.0
"""This is generous because an engine starts containers one after another."""

LINUX_RTO_MIN_MS = 200
"""Linux's default for the minimum retransmission timeout of TCP."""

LAST_ADDRESS = 254
"""Hosts are numbered upward from 1 in their subnet, and primary addresses downward from this."""

PRIVATE_SUBNET = "10.99.0"
IPV6_PREFIX = "fd00:99::"


class Hosts:
    """The hosts of one cluster.

    Example:
        hosts.add(["s1", "s2"])
        launcher.spawn(Launch(..., namespaces=hosts.namespaces_of("s1")))
    """

    def __init__(
        self,
        launcher: Launcher,
        ports: Reservations,
        directory: Path,
        seed: int,
        time: ClusterTime = REAL_TIME,
        node_names: Collection[str] = (),
    ) -> None:
        self.test_host = _name_of_test_host(node_names)
        """The name of the host on which the nodes reach the test's own servers."""
        self.time = time
        self.bypasses = ForwardedPortAudit(self.forwarded_since)
        self.guests: dict[str, str] = {}
        """The host of each node that shares that of another node. A guest cannot be cut off on its own."""
        self.consul_hosts: set[str] = set()
        """The hosts that are to be created with a single IPv4 address on `eth0`. See `consul.py`."""
        self._launcher = launcher
        self._ports = ports
        self._directory = directory
        self._addresses: dict[str, HostAddresses] = {}
        self._aliases: dict[str, Sequence[str]] = {self.test_host: HOST_MACHINE_NAMES}
        self._namespace_fds: dict[str, int] = {}
        """These descriptors are open in the port forwarder. Hosts of containers have none."""
        self._holders: list[Process] = []
        self._run_name = ""
        self._powered_off_nodes: set[str] = set()
        self.silent: set[str] = set()
        """The hosts that respond to no packet, not even to those of the test's own connections."""
        self.primaries: dict[str, Primary] = {}
        """The primary addresses of systems, by their IP addresses in the test's namespace."""
        self._primary_numbers = count(LAST_ADDRESS, -1)
        self._names_lock = Lock()

        subnet_lock, self._subnet = reserve_subnet(Random(seed))
        pids_lock, self._start_pids = reserve_pids()
        self._locks = subnet_lock, pids_lock
        self._control_addresses = ports.reserve(2)
        directory.mkdir(parents=True, exist_ok=True)
        self._files = HostFiles(directory, hides_tsc=time.speed > 1)

        switch_address, forwarder_address = self._control_addresses
        self._switch_process = self._start("switch", SWITCH_ENTRY, switch_address, seed, time.speed)
        self._forwarder_process = self._start(
            "port-forwarder", FORWARDER_ENTRY, forwarder_address, os.getpid(), launcher.pid
        )
        self.switch = wait_until_reachable(self._switch_process, lambda: SwitchControl(switch_address))
        self._forwarder = wait_until_reachable(
            self._forwarder_process, lambda: CommandClient(forwarder_address)
        )

        # This error is deferred, because a container engine can create namespaces even if the user cannot.
        self._namespace_error: NamespacesUnavailable | None = None
        try:
            self.add([self.test_host])
        except NamespacesUnavailable as error:
            self._namespace_error = error

    @property
    def names(self) -> tuple[str, ...]:
        """The names of all hosts, including the test host."""
        return tuple(self._addresses)

    @property
    def files(self) -> dict[str, str]:
        """The files that are mounted on every host, by their path there."""
        return dict(self._files.shared)

    @property
    def pids(self) -> list[int]:
        """The pids of the switch, the port forwarder, and the commands that run holder containers."""
        return [process.pid for process in (self._switch_process, self._forwarder_process, *self._holders)]

    def add(self, names: Iterable[str]) -> None:
        """Create hosts, whose names all others can resolve from now on. Raises NamespacesUnavailable."""
        names = list(names)
        if names and self._namespace_error:
            raise self._namespace_error
        self._assign_addresses(names)
        for name in names:
            response = self._forwarder.request(
                do="host", host=name, addresses=self._addresses[name], loopback_on=self._loopback_on(name)
            )
            if "refused" in response:
                raise NamespacesUnavailable(f"cannot create a network namespace: {response['refused']}")
            self._namespace_fds[name] = response["network"]
        self._scale_retransmission_timeout(names)

    def add_for_containers(self, aliases: Mapping[str, Sequence[str]]) -> None:
        """Create hosts whose network namespaces belong to holder containers, so that others can join them.

        Args:
            aliases: For each new host, its own host name, followed by any other names that resolve to it.
        """
        if self._namespace_error and not self._holders:
            aliases = {self.test_host: (self.test_host, *HOST_MACHINE_NAMES), **aliases}
        engine = find_engine()
        self._run_name = start_reaper(engine, self._launcher.pid)
        image = f"{HOLDER_IMAGE}:{self._run_name}"
        engine.make_empty_image(image)
        self._aliases |= aliases
        self._assign_addresses(aliases)
        holders = self._launcher.spawn_all([self._holder_launch(engine, image, name) for name in aliases])
        self._holders += holders
        for name, holder in zip(aliases, holders, strict=True):
            try:
                wait_for(
                    f"the network namespace of {name}",
                    partial(self._is_registered, name),
                    bool,
                    HOLDER_START_TIMEOUT_REAL_S,
                    interrupt=holder.raise_if_dead,
                )
            except ProcessDied as died:
                raise holder_error(engine, " ".join(died.exit.last_lines)) from None
        self._scale_retransmission_timeout(aliases)

    def add_outside_servers(self, servers: Mapping[str, SocketAddress]) -> None:
        """Create hosts that forward to real servers, as in `{"pay.example:443": ("10.1.2.3", 443)}`."""
        names = dict.fromkeys(address.rpartition(":")[0] for address in servers)
        if self._namespace_error:
            self.add_for_containers({name: (name,) for name in names})
        else:
            self.add(names)
        for address, real_address in servers.items():
            name, _, port = address.rpartition(":")
            self._forwarder.request(do="set_upstream", host=name, port=int(port), to=real_address)

    def container(self, name: str) -> str:
        """Return the name of a node's container."""
        return f"{self._run_name}-{self._directory.name}-{name}"

    def address(self, name: str) -> str:
        """Return the IP address that the name of a host resolves to."""
        return self._addresses[self._host_of(name)].loopback

    def name_at(self, address: str) -> str | None:
        """Return the host whose name resolves to this IP address, if there is one."""
        hosts = self._addresses.copy()  # another thread may be adding one
        return next((name for name, addresses in hosts.items() if addresses.loopback == address), None)

    def address_for_test(self, name: str, address: str) -> str:
        """Return where the test reaches a node's `ip:port`: at the same address, or else on localhost.

        The same address is unavailable if the port is privileged, or if a server on this machine listens on
        that port on all addresses.
        """
        ip, _, port = address.rpartition(":")
        with socket.socket() as trial:
            trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # as the port forwarder does
            try:
                trial.bind((ip, int(port)))
            except OSError:
                return f"{HOST}:{self.port_of(name, int(port))}"
        return address

    def port_of(self, name: str, port: int) -> int:
        """Return a port on localhost that is forwarded to a host's port whenever a server listens there."""
        return int(self._forwarder.request(do="port", host=self._host_of(name), port=port)["port"])

    def listening(self, name: str) -> dict[int, str]:
        """Return the IP address of each listening port of a host. All of them are forwarded on return."""
        listening = self._forwarder.request(do="status")["listening"][self._host_of(name)]
        return {int(port): ip for port, ip in listening.items()}

    def socket(self, name: str, family: int, kind: int, protocol: int) -> int:
        """Return the descriptor of a new socket on a host. Raises OSError if the port forwarder is gone."""
        return socket_on(self._directory, self._host_of(name), family, kind, protocol)

    def namespaces_of(self, name: str) -> NamespaceSpec:
        """Return what the launcher needs to start a process on a host."""
        return NamespaceSpec(
            name=name,
            forwarder_pid=self._forwarder_process.pid,
            network_fd=self._namespace_fds[name],
            last_pid=next(self._start_pids),
            files=tuple(self._files.shared.items()),
            private_directories=self._files.private_directories(name),
            visible=self._files.visible,
        )

    def shim_for(self, user: str) -> str:
        """Return a path at which a user can execute the shim, even if cutheal is installed in root's home."""
        if closed_parent(SHIM, pwd.getpwnam(user)) is None:
            return str(SHIM)
        copy = self._directory / f".{SHIM.name}"
        if not copy.exists():
            shutil.copyfile(SHIM, copy)
            copy.chmod(0o755)
        return str(copy)

    def command_on(self, name: str, argv: Sequence[str]) -> tuple[tuple[str, ...], NamespaceSpec | None]:
        """Return the `argv` and the namespaces that run a command on a host, or in its container."""
        for ip, primary in self.primaries.items():  # That IP address exists only in the test's namespace.
            argv = [argument.replace(ip, primary.name) for argument in argv]
        if name in self._namespace_fds:
            _, wrapped_argv = self.time.wrap(None, argv)
            return wrapped_argv, self.namespaces_of(name)
        if self.time.speed > 1:
            argv = (SHIM_IN_CONTAINER, self.time.shim_config, *argv)
        return (find_engine().path, "exec", self.container(name), *argv), None

    def power_off(self, node: str) -> None:
        """Silence the host of a node, unless another node that shares it still has power."""
        self._powered_off_nodes.add(node)
        if host := self._host_without_power(node):
            self.switch.power_off(host)

    def drop_sockets(self, node: str) -> None:
        """Make a node's host forget its connections after a power loss, once the processes have exited."""
        if host := self._host_without_power(node):
            self.switch.drop_sockets(host)

    def power_on(self, node: str) -> None:
        """Connect the host of a node again, if it has lost power."""
        if host := self._host_without_power(node):
            self.switch.power_on(host)
        self._powered_off_nodes.discard(node)
        if node in self.silent:
            self.silent.remove(node)
            self._forwarder.request(do="set_silent", host=self._host_of(node), is_silent=False)

    def silence(self, node: str) -> None:
        """Like `power_off`, but the test's own connections get no packet either. `power_on` ends it."""
        self._forwarder.request(do="set_silent", host=self._host_of(node), is_silent=True)
        self.silent.add(node)
        self.power_off(node)

    def lose_replies(self, node: str, client_ports: list[int]) -> None:
        """Drop all that a node sends on the present forwarded connections from these ports."""
        self._forwarder.request(do="lose_replies", host=self._host_of(node), ports=client_ports)

    def reserve_primary(self, port: int) -> str:  # noqa: ARG002 - the subnet has every port free
        """Return the IP address for another primary address."""
        return f"{self._subnet}.{next(self._primary_numbers)}"

    def move_primary(self, ip: str, port: int, primary: Primary) -> None:
        """Make a primary address lead to a host: its IP address for the test, and its name for the hosts."""
        self._forwarder.request(do="move_primary", address=f"{ip}:{port}", host=self._host_of(primary.target))
        self.primaries = self.primaries | {ip: primary}  # Other threads may be reading it.
        self._write_names()

    def connections_of(self, name: str) -> list[Activity]:
        """Return each connection that a host has, or is trying to open."""
        return [Activity(*row) for row in self._forwarder.request(do="peers", host=name)["peers"]]

    def remove_containers(self) -> None:
        """Remove all containers and their volumes at once. If the launcher is gone, the reaper does that."""
        if self._holders and self._launcher.is_alive:
            with suppress(EngineRefused):  # the reaper tries again at the end of the run
                find_engine().remove_all(self.container(""))
            for holder in self._holders:
                holder.wait(KILL_TIMEOUT_REAL_S)

    def close(self) -> None:
        """Stop the helper processes, which ends the hosts, and release the addresses and ports."""
        try:
            self.remove_containers()
            stop_processes((self._switch_process, self._forwarder_process), KILL_TIMEOUT_REAL_S)
        finally:
            for lock in self._locks:
                lock.close()
            self._ports.release(self._control_addresses)

    def _start(self, name: str, entry: str, control_address: str, *arguments: object) -> Process:
        argv = [control_address, str(self._directory), *map(str, arguments), self.test_host]
        return self._launcher.fork(name, self._directory, entry, *argv)

    def _holder_launch(self, engine: Engine, image: str, name: str) -> Launch:
        return holder_launch(
            engine,
            image,
            self._directory,
            host=name,
            container=f"{self.container(name)}-host",
            hostname=self._aliases[name][0],
            addresses=self._addresses[name],
            loopback_on=self._loopback_on(name),
        )

    def _loopback_on(self, name: str) -> str:
        return "lo" if name in self.consul_hosts else "eth0"

    def _assign_addresses(self, names: Iterable[str]) -> None:
        for name in names:
            number = len(self._addresses.keys() - {name}) + 1
            self._addresses[name] = HostAddresses(
                loopback=f"{self._subnet}.{number}",
                private=f"{PRIVATE_SUBNET}.{number}",
                ipv6=f"{IPV6_PREFIX}{number:x}",
            )
        self._write_names()

    def _write_names(self) -> None:
        with self._names_lock:
            aliases = dict(self._aliases)
            for name, target in self.primaries.values():
                aliases[self._host_of(target)] = [*aliases.get(self._host_of(target), ()), name]
            self._files.write_etc_hosts(self._addresses.copy(), aliases)

    def _scale_retransmission_timeout(self, names: Iterable[str]) -> None:
        """Under time dilation, shorten TCP's minimum retransmission timeout by the same factor."""
        if self.time.speed <= 1:
            return
        rto_min_real_ms = round(LINUX_RTO_MIN_MS / self.time.speed)
        for name in names:
            with (
                socket.socket(fileno=self.socket(name, socket.AF_NETLINK, socket.SOCK_RAW, 0)) as netlink,  # type: ignore[attr-defined, unused-ignore]
                socket.socket(fileno=self.socket(name, socket.AF_INET, socket.SOCK_DGRAM, 0)) as inet,
                suppress(OSError),  # the namespace may belong to a daemon, and then keeps the default
            ):
                addresses = self._addresses[name]
                for address in (addresses.loopback, addresses.private):
                    set_rto_min(netlink, inet, address, rto_min_real_ms)

    def _is_registered(self, name: str) -> bool:
        return name in self._forwarder.request(do="status")["listening"]

    def _host_of(self, node: str) -> str:
        return self.guests.get(node, node)

    def _host_without_power(self, node: str) -> str | None:
        """Return the host of a node if all nodes on it have lost power."""
        host = self._host_of(node)
        guests = {guest for guest, its_host in self.guests.items() if its_host == host}
        return host if {host, *guests} <= self._powered_off_nodes else None

    def forwarded_since(self, since: float) -> list[ForwardedConnection]:
        """Return the connections from outside the hosts that are open, or have been used since a time."""
        rows = self._forwarder.request(do="callers", since=since)["callers"]
        return [ForwardedConnection(*row) for row in rows]


def _name_of_test_host(node_names: Collection[str]) -> str:
    """Return `test`, or `pytest` if a node has that name. Host names are case-insensitive."""
    taken = {name.casefold() for name in node_names}
    candidates = chain(("test", "pytest"), (f"pytest-{number}" for number in count(2)))
    return next(name for name in candidates if name not in taken)
