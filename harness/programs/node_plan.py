"""`NodePlan` holds the settings that a node is started with: its name, its addresses and its links."""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from cutheal.files.atomic_write import write_atomically


class Address(str):
    """A string of the form `ip:port`, with attributes for both parts.

    Example:
        redis.Redis(node.plan.address.host, node.plan.address.port)
    """

    __slots__ = ()

    @property
    def host(self) -> str:
        """The IP address."""
        return self.rpartition(":")[0]

    @property
    def port(self) -> int:
        """The port number."""
        return int(self.rpartition(":")[2])


class Ports(msgspec.Struct, frozen=True, kw_only=True):
    """The addresses of one node.

    Args:
        client: The address for clients.
        peer: The address for other nodes.
        named: The addresses of its named ports.
        doors: Its advertised addresses by port name. The client port has the name "".
    """

    client: str
    peer: str
    named: Mapping[str, str] = msgspec.field(default_factory=dict)
    doors: Mapping[str, Address] = msgspec.field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class NodePlan:
    """The settings that a node is started with. All addresses have the form `ip:port`.

    Example:
        def serve(node: NodePlan) -> None:
            listener = socket.create_server((node.host, node.port))
            peers = [socket.create_connection((link.host, link.port)) for link in node.links.values()]

    """

    name: str
    client_address: str
    """Its advertised address for clients."""
    listen_address: str = ""
    """The address on which it listens if `client_address` is that of a proxy; otherwise ""."""
    ports: Mapping[str, str] = field(default_factory=dict)
    """The addresses on which it listens with its named ports, by port name."""
    doors: Mapping[str, Mapping[str, Address]] = field(default_factory=dict)
    """The advertised addresses of all nodes including itself, by node name and then by port name. The main
    port has the name "". It is empty if the program does not advertise proxies."""
    peer_address: str
    """The address to which links lead. It equals `client_address` for a program with one port."""
    members: tuple[str, ...]
    """The advertised addresses of all members, including this one."""
    dial: tuple[tuple[str, str], ...]
    """Pairs of another member's advertised address and the link that leads to it."""
    time_scale: float
    """Wall-clock seconds per scaled second."""
    links: Mapping[str, Address] = field(default_factory=dict)
    """The link that leads to each other node, by node name: `links["s2"].port`."""
    urls: Mapping[str, str] = field(default_factory=dict)
    """The URL of each whole system in the cluster, by its key in `nodes={...}`."""
    addresses: Mapping[str, tuple[Address, ...]] = field(default_factory=dict)
    """The addresses for the clients of each whole system, by its key."""
    primary_urls: Mapping[str, str] = field(default_factory=dict)
    """The URL that follows the leader of each whole system that has one, by its key."""
    primary_addresses: Mapping[str, Address] = field(default_factory=dict)
    """The host name and the port in each of those URLs."""
    options: Mapping[str, Any] = field(default_factory=dict)
    """The options of a program that can run in several ways."""
    identity: str = ""
    """The cluster's shared secret for calls between nodes."""
    port_dial: Mapping[str, tuple[tuple[str, str], ...]] = field(default_factory=dict)
    """The same as `dial` for each named port that has links of its own, by port name."""
    server_dial: tuple[tuple[str, str], ...] = ()
    """Pairs of the address of a server outside the cluster and the link that leads to it."""
    former_links: Mapping[str, Address] = field(default_factory=dict)
    former_doors: Mapping[str, Mapping[str, Address]] = field(default_factory=dict)
    """The `links` and `doors` that removed nodes have had. A command line may still name those nodes."""
    is_added: bool = False
    """Whether it was added to a cluster that was already running."""
    config: Mapping[str, Any] = field(default_factory=dict)
    """The cluster's `config=`."""
    log_level: str = "info"
    data_dir: str = ""
    """A directory for its files, which survives restarts."""
    disk: bool = False
    """Whether `data_dir` is on a simulated disk."""
    container: str = ""
    """The name of its container, if it runs in one."""
    files: Mapping[str, str] = field(default_factory=dict)
    """The files that are mounted in its namespace, such as its hosts file, by the path where it sees them."""
    own_time: tuple[str, ...] = ()
    """The path and the settings of the shim that controls its container's clock; empty if there is none."""
    members_file: str = ""
    """For a program whose members can change, a file that is rewritten before a member joins and after one
    has left. It has the node's own `ip:port`, and a line `ip:port=link` for each other member, with a further
    `=link` for each port in `port_dial`."""

    @property
    def address(self) -> Address:
        """The address on which it listens."""
        return Address(self.listen_address or self.client_address)

    @property
    def host(self) -> str:
        """The IP address on which it listens."""
        return self.address.host

    @property
    def port(self) -> int:
        """The port on which it listens."""
        return self.address.port

    @property
    def peer_port(self) -> int:
        """The port on which it serves other nodes."""
        return Address(self.peer_address).port

    @property
    def disk_server(self) -> str:
        """The path of the Unix socket of the process that serves its simulated disk."""
        return f"{self.data_dir}.disk"

    @property
    def holder(self) -> str:
        """The name of the container that owns its network namespace."""
        return f"{self.container}-host"

    def container_of(self, node: str) -> str:
        """Return the name of another node's container."""
        return self.container.removesuffix(self.name) + node

    @property
    def stage_path(self) -> str:
        """The path of the file in which the status of its container is published."""
        return f"{self.data_dir}.stage"

    def stage_path_of(self, node: str) -> str:
        """Return the `stage_path` of another node."""
        return str(Path(self.data_dir).with_name(f"{node}.stage"))

    @property
    def members_text(self) -> str:
        """The contents of `members_file`."""
        link_tables = [dict(pairs) for pairs in (self.dial, *self.port_dial.values())]
        lines = []
        for member in self.members:
            links = [table[member] for table in link_tables if member in table]
            lines.append("=".join([member, *links]) + "\n")
        return "".join(lines)

    def write_members_file(self) -> None:
        """Replace `members_file` atomically."""
        write_atomically(Path(self.members_file), self.members_text)

    def to_json(self) -> str:
        """Serialize the plan, to pass it to another process."""
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls, text: str) -> NodePlan:
        """Deserialize the result of `to_json`."""
        return msgspec.convert(json.loads(text), cls, dec_hook=lambda address_type, text: address_type(text))
