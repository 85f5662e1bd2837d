"""Controls the proxies in `system_proxies.py`, from the harness."""

from collections.abc import Callable

from cutheal.harness.network.forwarding.client_records import ForwardedConnection
from cutheal.harness.network.forwarding.forwarded_primary import Primary
from cutheal.harness.network.proxies.advertised.address_proxy_process import AddressProxyProcess
from cutheal.harness.programs.node_plan import Address


class SystemForwarder:
    """The implementation of the `Forwarder` protocol in proxy mode.

    Args:
        process: The process that runs the proxies.
        reserve: Reserves an address with a given port for the life of the cluster.
    """

    def __init__(self, process: AddressProxyProcess, reserve: Callable[[int], str]) -> None:
        self._process = process
        self._reserve = reserve
        self._silent: set[str] = set()

    def silence(self, node: str) -> None:
        """Let no client get any packet from a node, until `end_silence`."""
        self._silent.add(node)
        self._process.send(do="set_silent", nodes=sorted(self._silent))

    def end_silence(self, node: str) -> None:
        """Reset the connections that the silence of a node has left behind, if it was silent."""
        if node in self._silent:
            self._silent.remove(node)
            self._process.send(do="set_silent", nodes=sorted(self._silent))

    def scan(self) -> None:
        """Make the proxies open and close their ports as the servers have, at once."""
        self._process.send(do="scan")

    def lose_replies(self, node: str, client_ports: list[int]) -> None:
        """Drop all that a node sends on the present forwarded connections from these ports."""
        self._process.send(do="lose_replies", node=node, ports=client_ports)

    def reserve_primary(self, port: int) -> str:
        """Return the IP address for another primary address."""
        return Address(self._reserve(port)).host

    def move_primary(self, ip: str, port: int, primary: Primary) -> None:
        """Make a primary address lead to a node."""
        self._process.send(do="move_primary", address=f"{ip}:{port}", node=primary.target)

    def forwarded_since(self, since: float) -> list[ForwardedConnection]:
        """Return the connections that are open, or have been used since a time."""
        return [ForwardedConnection(*row) for row in self._process.send(do="callers", since=since)["callers"]]
