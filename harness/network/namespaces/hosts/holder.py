"""The program of a holder container, which owns a node's network namespace like Kubernetes' `pause`.

Usage: `python3 holder.py TUN_DEVICE_PY UNIX_SOCKET HOST_NAME LOOPBACK_ON ADDRESS...`

It creates `eth0`, and passes the TUN device and a sock_diag socket to the port forwarder. Then it creates
sockets on request, until the port forwarder disconnects. The container's image is empty except for
directories mounted from this machine, so only the standard library is available, and `tun_device.py` is
loaded by its path.
"""

import importlib.util
import json
import socket
import sys
from collections.abc import Sequence
from types import ModuleType

NETLINK_SOCK_DIAG = 4


def main(argv: Sequence[str]) -> int:
    """Serve until the port forwarder disconnects."""
    tun_device_path, socket_path, host, loopback_on, *addresses = argv
    tun_fd = _load_module(tun_device_path).make_interface(addresses, loopback_on)
    with socket.socket(socket.AF_UNIX) as forwarder:
        forwarder.connect(socket_path)
        sock_diag = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG)  # type: ignore[attr-defined, unused-ignore]
        description = json.dumps({"host": host, "addresses": addresses}).encode()
        socket.send_fds(forwarder, [description], [tun_fd, sock_diag.fileno()])
        while request := forwarder.recv(64):
            family, kind, protocol = map(int, request.split())
            with socket.socket(family, kind, protocol) as new_socket:
                socket.send_fds(forwarder, [b"+"], [new_socket.fileno()])
    return 0


def _load_module(path: str) -> ModuleType:
    spec = importlib.util.spec_from_file_location("tun_device", path)
    assert spec is not None, path
    assert spec.loader is not None, path
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
