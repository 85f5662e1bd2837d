"""Gives access to what only one of the two networks can do, or says why a call is not available."""

from typing import TYPE_CHECKING, cast

from cutheal.harness.network.interface import Network
from cutheal.harness.network.proxies.link_network import LinkNetwork
from cutheal.harness.programs.protocol import Unsupported

if TYPE_CHECKING:
    from cutheal.harness.network.namespaces.namespace_network import NamespaceNetwork

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


def proxies_of(network: Network) -> LinkNetwork | None:
    """Return the network if it consists of proxies, and None in namespace mode."""
    return network if isinstance(network, LinkNetwork) else None


def require_proxies(network: Network, call: str) -> LinkNetwork:
    """Return the network if it consists of proxies. Otherwise raise Unsupported, and name the call."""
    if proxies := proxies_of(network):
        return proxies
    raise Unsupported(
        f"{call} is not available with netns=True, where nodes are connected by a switch, not by proxies"
    )


def require_switch(network: Network, feature: str) -> NamespaceNetwork:
    """Return the network if it can look into packets. Otherwise raise Unsupported with the remedy."""
    network.require_hosts(feature)
    return cast("NamespaceNetwork", network)
