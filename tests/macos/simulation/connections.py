"""Makes `psutil.Process.net_connections` about as fast as it is on macOS, which asks only that process.

On Linux, psutil parses /proc/net/tcp, which takes most of a second once tests have closed many connections.
"""

import os
import socket
from contextlib import suppress
from types import SimpleNamespace

import psutil

_AF_NETLINK = 16
_STATUSES = {1: "ESTABLISHED", 2: "SYN_SENT", 4: "FIN_WAIT1", 5: "FIN_WAIT2", 8: "CLOSE_WAIT", 10: "LISTEN"}


def simulate():
    linux_connections = psutil.Process.net_connections

    def net_connections(process, kind="inet"):
        tcp, has_others = _tcp_connections(process.pid)
        return tcp + (linux_connections(process, "udp") if has_others and kind == "inet" else [])

    psutil.Process.net_connections = net_connections


def _tcp_connections(pid):
    """Return those of a process, and whether it has other sockets too."""
    from cutheal.harness.machine.sockets import sock_diag  # noqa: PLC0415 - most processes never get here

    try:
        descriptors = _socket_descriptors(pid)
    except FileNotFoundError, ProcessLookupError:
        raise psutil.NoSuchProcess(pid) from None
    except PermissionError:
        raise psutil.AccessDenied(pid) from None
    if not descriptors:
        return [], False
    with socket.socket(_AF_NETLINK, socket.SOCK_RAW, sock_diag.SOCK_DIAG) as kernel:
        entries = sock_diag.dump_tcp(kernel, sum(1 << state for state in _STATUSES))
    connections = [
        SimpleNamespace(
            fd=descriptor,
            type=socket.SOCK_STREAM,
            laddr=_address(entry.local_ip, entry.local_port),
            raddr=_address(entry.remote_ip, entry.remote_port),
            status=_STATUSES[entry.state],
        )
        for entry in entries
        if (descriptor := descriptors.get(f"socket:[{entry.inode}]")) is not None
    ]
    return connections, len(connections) < len(descriptors)


def _socket_descriptors(pid):
    descriptors = {}
    for entry in list(os.scandir(f"/proc/{pid}/fd")):
        with suppress(FileNotFoundError):  # It has just been closed.
            descriptors[os.readlink(entry)] = int(entry.name)  # noqa: PTH115 - pathlib is slow
    return {target: number for target, number in descriptors.items() if target.startswith("socket:")}


def _address(ip, port):
    return (socket.inet_ntop(socket.AF_INET if len(ip) == 4 else socket.AF_INET6, ip), port) if port else ()
