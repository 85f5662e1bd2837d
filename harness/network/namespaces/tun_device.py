"""Sets up the network of a host: `lo`, and a TUN device named `eth0` whose file descriptor cutheal holds.

The TUN device is the only way for a packet to leave the host. Everything is configured with ioctls and
rtnetlink, so that neither iproute2 nor a library is required. This module must import only the standard
library, because `holder.py` loads it on its own inside a container.
"""

import ctypes
import fcntl
import os
import socket
import struct
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

MTU = 1500
"""The MTU of `eth0` is that of ordinary Ethernet."""

VNET_HEADER_BYTES = 10
"""Every packet on the device starts with a `struct virtio_net_hdr`, which describes offloaded work."""

SYSCTLS = {
    "ipv4/conf/all/route_localnet": "1",  # other hosts have addresses in 127.0.0.0/8
    "ipv4/ip_unprivileged_port_start": "0",  # a node can listen on port 80 without root
    "ipv4/tcp_invalid_ratelimit": "0",  # every probe of the switch gets its challenge ACK
    "ipv4/icmp_ratelimit": "0",  # every datagram to a closed port gets its ICMP error
    "ipv6/icmp/ratelimit": "0",
    "ipv6/conf/eth0/disable_ipv6": "0",
    "ipv6/conf/eth0/addr_gen_mode": "1",  # no link-local address, and no router solicitation
}

_LIBC = ctypes.CDLL(None, use_errno=True)
_CLONE_NEWNET = 0x40000000
_GID_MAX = 0x7FFFFFFF

# linux/if_tun.h
_TUNSETIFF, _TUNSETOFFLOAD = 0x400454CA, 0x400454D0
_IFF_TUN, _IFF_NO_PI, _IFF_VNET_HDR = 0x0001, 0x1000, 0x4000
_TUN_F_CSUM, _TUN_F_TSO4, _TUN_F_TSO6 = 1, 2, 4

# linux/sockios.h, linux/if.h and linux/route.h
_SIOCSIFFLAGS, _SIOCSIFADDR, _SIOCSIFNETMASK, _SIOCSIFMTU = 0x8914, 0x8916, 0x891C, 0x8922
_SIOCADDRT, _SIOCGIFINDEX = 0x890B, 0x8933
_IFF_UP, _IFF_RUNNING = 0x1, 0x40
_RTF_UP, _RTF_GATEWAY = 0x1, 0x2
_RTENTRY = struct.Struct("L16s16s16sHhLPhPLLH0L")

# linux/netlink.h and linux/rtnetlink.h
_NLMSGHDR = struct.Struct("IHHII")
_RTMSG = struct.Struct("8BI")
_IFADDRMSG = struct.Struct("4Bi")
_RTM_NEWADDR, _RTM_NEWROUTE = 20, 24
_NLM_F_REQUEST, _NLM_F_ACK, _NLM_F_REPLACE, _NLM_F_CREATE = 0x1, 0x4, 0x100, 0x400
_RT_TABLE_MAIN, _RT_TABLE_LOCAL, _RTPROT_KERNEL = 254, 255, 2
_RT_SCOPE_UNIVERSE, _RT_SCOPE_LINK = 0, 253
_RTN_UNICAST, _RTN_BROADCAST = 1, 3
_IFA_LOCAL = 2
_RTA_DST, _RTA_OIF, _RTA_PREFSRC, _RTA_METRICS = 1, 4, 7, 8
_RTAX_LOCK, _RTAX_RTO_MIN = 1, 13


def make_network(addresses: Sequence[str], loopback_on: str = "eth0") -> int:
    """Move this thread into a new network namespace, and return the file descriptor of its TUN device.

    The caller must be root, or have capabilities in a user namespace. Processes that it starts afterward are
    in the same namespace, which exists for as long as the descriptor is open.

    Args:
        addresses: The host's addresses. Each one's /24 or /64 subnet is routed through `eth0`.
        loopback_on: The interface that gets the address in 127.0.0.0/8: `eth0`, or `lo` for `consul.py`.

    Example:
        `tun_fd = make_network(["127.77.0.1", "10.99.0.1"])`
    """
    with _step("unshare the network namespace"):
        if _LIBC.unshare(_CLONE_NEWNET) != 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return make_interface(addresses, loopback_on)


def make_interface(addresses: Sequence[str], loopback_on: str = "eth0") -> int:
    """Create and configure `eth0` in the current network namespace, and return its file descriptor."""
    with _step("open /dev/net/tun"):
        tun_fd = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        with _step("create eth0"):
            flags = _IFF_TUN | _IFF_NO_PI | _IFF_VNET_HDR
            fcntl.ioctl(tun_fd, _TUNSETIFF, struct.pack("16sH22x", b"eth0", flags))
        set_segmentation_offload(tun_fd, enabled=True)
        _configure(addresses, loopback_on)
    except OSError:
        os.close(tun_fd)
        raise
    return tun_fd


def set_segmentation_offload(tun_fd: int, *, enabled: bool) -> None:
    """Turn TCP segmentation offload (TSO) on or off.

    With TSO, a host writes up to 64 KB at once, which is ten times as fast. A fault that acts on single
    packets, such as 1% loss, needs it turned off.
    """
    offloads = _TUN_F_CSUM
    if enabled:
        offloads |= _TUN_F_TSO4 | _TUN_F_TSO6
    with _step("set the offloads of eth0"):
        fcntl.ioctl(tun_fd, _TUNSETOFFLOAD, offloads)


def set_rto_min(netlink: socket.socket, inet: socket.socket, address: str, rto_min_real_ms: int) -> None:
    """Set TCP's minimum retransmission timeout for the /24 subnet of one of a host's addresses.

    This is `ip route replace SUBNET dev eth0 src ADDRESS rto_min lock N`. Both sockets must have been
    created in the host's network namespace.
    """
    with _step("set TCP's minimum retransmission timeout"):
        ifreq = fcntl.ioctl(inet, _SIOCGIFINDEX, struct.pack("40s", b"eth0"))
        interface_index = ifreq[16:20]
        # Without the lock, the kernel takes the value only as a hint.
        metrics = _rtattr(_RTAX_LOCK, struct.pack("I", 1 << _RTAX_RTO_MIN))
        metrics += _rtattr(_RTAX_RTO_MIN, struct.pack("I", rto_min_real_ms))
        route = _subnet_route(address, interface_index) + _rtattr(_RTA_METRICS, metrics)
        _send_request(netlink, _RTM_NEWROUTE, _NLM_F_REPLACE, route)


def _configure(addresses: Sequence[str], loopback_on: str) -> None:
    loopback_addresses = [address for address in addresses if address.startswith("127.")]
    private_addresses = [
        address for address in addresses if ":" not in address and address not in loopback_addresses
    ]
    lo_addresses = loopback_addresses if loopback_on == "lo" else []
    eth0_addresses = private_addresses if lo_addresses else loopback_addresses + private_addresses
    ipv6_addresses = [address for address in addresses if ":" in address]
    up = struct.pack("H", _IFF_UP | _IFF_RUNNING)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as inet:

        def set_property(request: int, interface: str, value: bytes) -> None:
            fcntl.ioctl(inet, request, struct.pack("16s24s", interface.encode(), value))

        with _step("bring up lo"):
            set_property(_SIOCSIFFLAGS, "lo", up)
            # The kernel has assigned 127.0.0.1/8. A /16 leaves the rest of that range to the other hosts.
            set_property(_SIOCSIFNETMASK, "lo", _sockaddr_in("255.255.0.0"))
        _set_sysctls()
        for index, address in enumerate(eth0_addresses):
            with _step(f"assign the address {address} to eth0"):
                alias = f"eth0:{index}" if index else "eth0"
                set_property(_SIOCSIFADDR, alias, _sockaddr_in(address))
                set_property(_SIOCSIFNETMASK, alias, _sockaddr_in("255.255.255.0"))
        with _step("bring up eth0"):
            set_property(_SIOCSIFMTU, "eth0", struct.pack("i", MTU))
            set_property(_SIOCSIFFLAGS, "eth0", up)
        for address in ipv6_addresses:
            _assign_ipv6(address)
        for address in lo_addresses:
            _assign_to_lo(address)
        for address in private_addresses:
            with _step(f"add a default route from {address}"):
                fcntl.ioctl(inet, _SIOCADDRT, _default_route(address))


def _assign_to_lo(address: str) -> None:
    """Put an address in 127.0.0.0/8 on `lo`, and route the rest of its /24 through `eth0`."""
    with (
        _step(f"assign the address {address} to lo"),
        socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as netlink,  # type: ignore[attr-defined, unused-ignore]
    ):
        # With a shorter prefix, the kernel would take the whole subnet for local.
        request = _IFADDRMSG.pack(socket.AF_INET, 32, 0, _RT_SCOPE_UNIVERSE, socket.if_nametoindex("lo"))
        request += _rtattr(_IFA_LOCAL, socket.inet_aton(address))
        _send_request(netlink, _RTM_NEWADDR, _NLM_F_CREATE, request)
        eth0 = struct.pack("i", socket.if_nametoindex("eth0"))
        _send_request(netlink, _RTM_NEWROUTE, _NLM_F_CREATE, _subnet_route(address, eth0))
        broadcast = _RTMSG.pack(
            socket.AF_INET, 32, 0, 0, _RT_TABLE_LOCAL, _RTPROT_KERNEL, _RT_SCOPE_LINK, _RTN_BROADCAST, 0
        )
        broadcast += _route_attributes(_in_subnet_of(address, 255), eth0, address)
        _send_request(netlink, _RTM_NEWROUTE, _NLM_F_CREATE, broadcast)


def _subnet_route(address: str, interface_index: bytes) -> bytes:
    """Return the rtnetlink request for `ip route add SUBNET/24 dev INTERFACE src ADDRESS`."""
    route = _RTMSG.pack(
        socket.AF_INET, 24, 0, 0, _RT_TABLE_MAIN, _RTPROT_KERNEL, _RT_SCOPE_LINK, _RTN_UNICAST, 0
    )
    return route + _route_attributes(_in_subnet_of(address, 0), interface_index, address)


def _route_attributes(destination: str, interface_index: bytes, source: str) -> bytes:
    attributes = _rtattr(_RTA_DST, socket.inet_aton(destination))
    attributes += _rtattr(_RTA_OIF, interface_index)
    return attributes + _rtattr(_RTA_PREFSRC, socket.inet_aton(source))


def _send_request(netlink: socket.socket, kind: int, flags: int, body: bytes) -> None:
    """Send one rtnetlink request, and raise OSError if the kernel rejects it."""
    flags |= _NLM_F_REQUEST | _NLM_F_ACK
    netlink.send(_NLMSGHDR.pack(_NLMSGHDR.size + len(body), kind, flags, 1, 0) + body)
    (negative_errno,) = struct.unpack_from("i", netlink.recv(1024), _NLMSGHDR.size)
    if negative_errno:
        raise OSError(-negative_errno, os.strerror(-negative_errno))


def _assign_ipv6(address: str) -> None:
    """Assign an IPv6 address to `eth0`, unless the kernel or the container engine has disabled IPv6."""
    with suppress(OSError), socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as inet6:
        packed = socket.inet_pton(socket.AF_INET6, address)
        in6_ifreq = struct.pack("16sIi", packed, 64, socket.if_nametoindex("eth0"))
        fcntl.ioctl(inet6, _SIOCSIFADDR, in6_ifreq)


def _default_route(address: str) -> bytes:
    """Return the `struct rtentry` of a default route, which carries multicast and unroutable packets.

    Programs find their own address by asking which one the default route would use. A gateway in the private
    subnet makes that the private address instead of the one in 127.0.0.0/8. The gateway need not exist.
    """
    destination = netmask = _sockaddr_in("0.0.0.0")
    gateway = _sockaddr_in(_in_subnet_of(address, 254))
    return _RTENTRY.pack(0, destination, gateway, netmask, _RTF_UP | _RTF_GATEWAY, 0, 0, 0, 0, 0, 0, 0, 0)


def _set_sysctls() -> None:
    for name, value in {**SYSCTLS, "ipv4/ping_group_range": _mapped_group_range()}.items():
        path = Path("/proc/sys/net", name)
        if path.parent.exists():  # the kernel may have no IPv6
            with _step(f"set {path}"):
                _set_sysctl(path, value)


def _set_sysctl(path: Path, value: str) -> None:
    """Write a sysctl. If it is read-only, as in a container, it must have this value already.

    The write has to come first: an unmapped group reads as 65534, which could match the value by accident.
    """
    try:
        path.write_text(value)
    except OSError:
        if path.read_text().split() != value.split():
            raise


def _mapped_group_range() -> str:
    """Return the first and the last group of this user namespace, so that all of them may ping."""
    first, _, count = map(int, Path("/proc/self/gid_map").read_text().split()[:3])
    return f"{first} {min(first + count - 1, _GID_MAX)}"


@contextmanager
def _step(action: str) -> Iterator[None]:
    """Name the action in the message of any OSError."""
    try:
        yield
    except OSError as error:
        raise OSError(error.errno, f"cannot {action}: {error.strerror}") from error


def _in_subnet_of(address: str, last_byte: int) -> str:
    return f"{address.rpartition('.')[0]}.{last_byte}"


def _rtattr(kind: int, value: bytes) -> bytes:
    return struct.pack("HH", 4 + len(value), kind) + value


def _sockaddr_in(address: str) -> bytes:
    return struct.pack("HH4s8x", socket.AF_INET, 0, socket.inet_aton(address))
