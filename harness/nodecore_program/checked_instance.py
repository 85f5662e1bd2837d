"""`CheckedInstance`: a server whose health the nodes of a service registry check."""

from dataclasses import dataclass

from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.nodecore_program.client import Instance


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckedInstance:
    """A server that nodes health-check through links, so that a test can cut them off from it.

    Example:
        checked = cluster.probe_links("127.0.0.1:8080")
        node.api.register("web", checked.instance, ephemeral=False)
        cluster.cut(node, checked)

    Args:
        name: Its name as an endpoint of cuts.
        address: The address on which it listens, "127.0.0.1:PORT".
    """

    name: str
    address: str

    @property
    def instance(self) -> Instance:
        """The `Instance` to register for this server."""
        return Instance(*socket_address(self.address))
