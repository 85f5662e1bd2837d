"""Says which members a system has by now. `nodes` is only their number at the start."""

from pathlib import Path
from string import digits

from cutheal import HostPort, NodePlan

READ_PEERS = r"""stem=$(echo {name} | sed 's/[0-9]*$//')
peers=$(IFS=,; printf '%s\n' $1 | sed -n "s/^\($stem[0-9]*\)=\(.*\):.*/\1 \2/p"); shift"""
"""Lines of a start script. They take `{links}` from its arguments, and set `peers` to lines "NAME HOST"."""


def number_of(name: str) -> int:
    """Return the number at the end of a node's name. An added node has a higher one than all before it."""
    return int(name.removeprefix(name.rstrip(digits)) or 0)


def peers_of(node: NodePlan) -> list[str]:
    """Return the names of the other servers of a node's kind in its system, including those that are down."""
    return sorted(
        (name for name in node.links if name.rstrip(digits) == node.name.rstrip(digits)), key=number_of
    )


def oldest_member(node: NodePlan) -> str:
    """Return the name of the server that begins anew if all have lost their data."""
    return min([node.name, *peers_of(node)], key=number_of)


def present_peers(node: NodePlan) -> list[HostPort]:
    """Return the addresses of the other nodes with a node's program, even if the plan is an old one."""
    lines = Path(node.members_file).read_text(encoding="utf-8").split()
    addresses = (line.partition("=")[0].rpartition(":") for line in lines if "=" in line)
    return [HostPort(host, int(port)) for host, _, port in addresses]


def count_replicas(connection: object, at_start: int) -> int:
    """Return how many other servers there are now. A connection of the test's own has no `node_plan`."""
    node: NodePlan | None = getattr(connection, "node_plan", None)
    if node is None:
        return at_start
    # A subclass may give some servers another program, which leaves them out of the members file.
    with_other_programs = len(peers_of(node)) - (len(node.members) - 1)
    return len(present_peers(node)) + with_other_programs
