"""The address that a process passes to connect(), and whether connections to it may be faulted."""

import ipaddress
import os
import re
import socket
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network

IpAddress = IPv4Address | IPv6Address
IpNetwork = IPv4Network | IPv6Network

_CONTAINER_BRIDGE = re.compile(r"docker\d+|br-[0-9a-f]{12}|(?:cni-)?podman\d+|nerdctl\d+")
SYSTEM_SERVICE = "it is a system service"
_INFRASTRUCTURE_SOCKET = re.compile(
    r"/pymp-|\A@(?:listener|pyc)-|/(?:nscd|systemd|dbus|sss|pipes|avahi-daemon|\.X11-unix)/|/bus\Z|\A/dev/log\Z"
    r"|/(?:docker|podman|containerd)\.sock\Z|/ssh-\w+/agent\."
)
"""The sockets of multiprocessing, name lookup, logging and container engines, which no project retries."""
_HOST_AND_PORT = re.compile(r"\[(?P<ipv6>[^\]]+)\](?::(?P<ipv6_port>.*))?|(?P<host>[^:]*):(?P<port>[^:]*)")


@dataclass(frozen=True, slots=True)
class TcpDestination:
    """An IPv4 or IPv6 address with a port. `sockaddr` is the C structure."""

    family: socket.AddressFamily
    host: IpAddress
    port: int
    scope_id: int
    sockaddr: bytes

    @property
    def plain_host(self) -> IpAddress:
        """The host, as an IPv4 address if it is one that is mapped into IPv6."""
        return (self.host.ipv4_mapped if isinstance(self.host, IPv6Address) else None) or self.host

    def __str__(self) -> str:
        host = self.plain_host
        return f"[{host}]:{self.port}" if host.version == 6 else f"{host}:{self.port}"


@dataclass(frozen=True, slots=True)
class UnixDestination:
    """The path of a Unix socket. An abstract name starts with a NUL byte."""

    path: bytes
    sockaddr: bytes
    family = socket.AF_UNIX

    def __str__(self) -> str:
        return os.fsdecode(self.path).replace("\0", "@")


Destination = TcpDestination | UnixDestination


def parse_sockaddr(sockaddr: bytes) -> Destination | None:
    """Return the destination in a `struct sockaddr`, or None if it has another family or is too short."""
    family = int.from_bytes(sockaddr[:2], sys.byteorder)
    port = int.from_bytes(sockaddr[2:4])
    if family == socket.AF_INET and len(sockaddr) >= 16:
        return TcpDestination(socket.AF_INET, IPv4Address(sockaddr[4:8]), port, 0, sockaddr[:16])
    if family == socket.AF_INET6 and len(sockaddr) >= 24:
        scope_id = int.from_bytes(sockaddr[24:28], sys.byteorder)
        return TcpDestination(socket.AF_INET6, IPv6Address(sockaddr[8:24]), port, scope_id, sockaddr[:28])
    if family == socket.AF_UNIX and len(sockaddr) > 2:
        if sockaddr[2] == 0:
            return UnixDestination(sockaddr[2:], sockaddr)
        path = sockaddr[2:].partition(b"\0")[0]
        return UnixDestination(path, sockaddr[:2] + path + b"\0")
    return None


class ServerPolicy:
    """Decides which servers may be faulted: those on this machine, and those that the user has named.

    Args:
        named_servers: Each is a host, `HOST:PORT`, `[IPV6]:PORT`, a network such as `10.0.0.0/24`, or the
            absolute path of a Unix socket.

    Raises:
        ValueError: A name is malformed, or cannot be resolved.
    """

    def __init__(self, named_servers: Sequence[str] = ()) -> None:
        self._named_paths = {name for name in named_servers if name.startswith(("/", "@"))}
        self._named_networks = [
            entry for name in named_servers if name not in self._named_paths for entry in _resolve(name)
        ]

    def reason_to_bypass(self, destination: Destination) -> str | None:
        """Return why connections to this destination must be left alone, or None if they may be faulted."""
        if isinstance(destination, UnixDestination):
            path = str(destination)
            is_spared = path not in self._named_paths and _INFRASTRUCTURE_SOCKET.search(path)
            return SYSTEM_SERVICE if is_spared else None
        host = destination.plain_host
        is_named = any(
            host in network and port in (None, destination.port) for network, port in self._named_networks
        )
        return None if is_named or _is_on_this_machine(host) else "it is on another machine"


def _is_on_this_machine(host: IpAddress) -> bool:
    if host.is_loopback or host.is_unspecified:
        return True
    import psutil  # noqa: PLC0415 - a sweep whose servers are on loopback does not need it

    # Interfaces are listed each time, because a fixture may create a container network at any moment.
    for interface, addresses in psutil.net_if_addrs().items():
        for address in addresses:
            if address.family not in (socket.AF_INET, socket.AF_INET6):
                continue
            network = ipaddress.ip_network(address.address.partition("%")[0])
            if address.netmask and _CONTAINER_BRIDGE.fullmatch(interface) and not network.is_link_local:
                network = network.supernet(new_prefix=int(ipaddress.ip_address(address.netmask)).bit_count())
            if host in network:
                return True
    return False


def _resolve(name: str) -> list[tuple[IpNetwork, int | None]]:
    parts = _HOST_AND_PORT.fullmatch(name)
    host, port = (
        (parts["ipv6"] or parts["host"], parts["ipv6_port"] or parts["port"]) if parts else (name, None)
    )
    is_port_valid = port is None or (port.isdecimal() and 0 < int(port) < 65536)
    if not host or not is_port_valid or "//" in name:
        raise ValueError(f"expected a server as HOST, HOST:PORT, a network or a socket's path, got {name!r}")
    try:
        networks = {ipaddress.ip_network(host, strict=False)}
    except ValueError:
        try:
            addresses = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        except (OSError, UnicodeError) as error:
            raise ValueError(f"cannot resolve the server {name!r}: {error}") from None
        networks = {ipaddress.ip_network(str(address[4][0]).partition("%")[0]) for address in addresses}
    return [(network, int(port) if port else None) for network in networks]
