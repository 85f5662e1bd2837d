"""Checks where a node listens, and whether its own processes hold that address."""

from contextlib import suppress

from cutheal.harness.cluster.nodes.host_sockets import outside_hosts
from cutheal.harness.cluster.nodes.state import NodeState
from cutheal.harness.faults.node_links import socket_address
from cutheal.harness.machine.sockets.ports import check_refused
from cutheal.harness.machine.sockets.server_owner import Holder, Server, server_at
from cutheal.harness.machine.sockets.sockets import ANY, listening_addresses
from cutheal.harness.programs.protocol import Capability, Unsupported

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

LOCALHOST = "127.0.0.1"


def server_of(node: NodeState) -> Server | None:
    """Return the owner of the socket at the node's address, or None if there is no need to check.

    In the node's own namespace, and for a program that we forked, it can only be the node itself. In front
    of a Unix socket, it is cutheal.
    """
    if node.links.uses_namespaces or not node.is_command or node.spec.unix_socket:
        return None
    return server_at(socket_address(node.local_plan.address), node.process.live_pids)


def check_cut(node: NodeState, cut: str, *, concerns: bool) -> None:
    """Raise Unsupported if a cut would be wrong because this node's connections cannot be identified.

    The proxy at an advertised address identifies a caller by the process that owns its socket.

    Args:
        cut: The description of the cut.
        concerns: Whether the cut involves this node. If not, a server outside the node's process tree is
            harmless. One whose owner is unknown is not, because endpoints that are cut off reject it.
    """
    if node.part:  # Each such node has addresses of its own for the others.
        return
    uses_address_proxies = node.spec.has_front_door or bool(node.plan.urls)
    if not (uses_address_proxies and node.is_command and node.process.is_alive):
        return
    if not node.plan.doors:
        raise Unsupported(
            f"{cut}: {node.name} has no proxy at its advertised address, as this kernel hides sockets; "
            "make all nodes connect to {peers} or {links[NAME]}",
            Capability.DIAL_MAP,
        )
    server = server_of(node)
    harmless = (Holder.BY_ITSELF,) if concerns else (Holder.BY_ITSELF, Holder.BY_ANOTHER)
    if server is None or server.held in harmless:
        return
    raise Unsupported(
        f"{cut}: the connections of {node.name} cannot be identified: {server}; "
        "or make it connect to {peers} or {links[NAME]} instead of {nodes[NAME]}",
        Capability.DIAL_MAP,
    )


def check_ports_closed(node: NodeState) -> None:
    """Raise ProcessesSurvived if something still listens on a port of a node that is down."""
    # In a namespace, all processes end with the first. This call updates the forwarded ports to match.
    node.links.listening(node.name)
    if node.links.uses_namespaces and node.name in node.links.require_hosts("kill").silent:
        return  # An attempt to connect would only time out.
    plan = node.plan if node.links.uses_namespaces else node.local_plan
    addresses = {plan.address, plan.peer_address, *plan.ports.values()}
    with outside_hosts():
        check_refused(sorted(addresses - {""}))


def wrong_address_hint(node: NodeState) -> str:
    """Return advice if the node listens on an address other than the expected one, and "" otherwise."""
    if not node.spec.has_port:
        return ""
    hint = _wrong_address_in_namespace(node) if node.links.uses_namespaces else _wrong_address_locally(node)
    return hint or ""


def _wrong_address_in_namespace(node: NodeState) -> str | None:
    name, port = node.name, node.local_plan.port
    ip_by_port: dict[int, str] = {}
    with suppress(OSError, ValueError, KeyError):  # The port forwarder is gone, or has just been killed.
        ip_by_port = node.links.listening(name) or {}
    if ip_by_port.get(port) == LOCALHOST:
        return f"{name} listens only on {LOCALHOST}, which other hosts cannot reach; use 0.0.0.0"
    if port in ip_by_port or not ip_by_port:
        return None
    found = ", ".join(map(str, sorted(ip_by_port)))
    if node.spec.ports.get(""):
        return f"{name} listens on port {found}, but not yet on {port}"
    remedy = "port= or `expose:`" if node.spec.container else "port="
    return f"{name} listens on port {found}, but not on {port}; declare it with {remedy}"


def _wrong_address_locally(node: NodeState) -> str | None:
    plan = node.local_plan
    listening = set(listening_addresses(node.process.live_pids))
    if not listening or (plan.host, plan.port) in listening or (ANY, plan.port) in listening:
        return None
    found = ", ".join(f"{ip}:{port}" for ip, port in sorted(listening))
    if node.is_told_port and all(port != plan.port for _, port in listening):
        return f"{node.name} listens on {found}, but not yet on {plan.address}"
    advice = "start it with {host} and {port}, or with netns=True and port="
    return f"{node.name} listens on {found}, but not on {plan.address}; {advice}"
