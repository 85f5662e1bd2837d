"""Finds a NATS server that has lost a race at its start, and starts it again.

NATS 2.10.29 starts the goroutine that sends Raft's messages before it stores the account which that uses. If
the goroutine runs first, the server receives Raft's messages, but never sends one, and logs nothing about it.
"""

from collections import Counter
from collections.abc import Sequence

from cutheal import Node

UNANSWERED_MAX = 4
"""A server responds to heartbeats and to requests for its vote, but a few may still be on their way."""


def restart_mute_server(nodes: Sequence[Node]) -> str | None:
    """Restart a server that has lost the race, if there is one, and return the reason."""
    affected = [node for node in nodes if node.api.monitor.document("/varz")["version"].startswith("2.10.")]
    if not affected:
        return None
    received: Counter[str] = Counter()
    for node in nodes:
        received += _sent_by(node, ("$NRG.AE._meta_", "$NRG.V._meta_"))
    for node in affected:
        if received[node.name] > UNANSWERED_MAX and _is_idle(node) and not _sent_by(node, ("$NRG.",)).total():
            reason = "it has lost a race at the start of NATS 2.10, and sends no Raft messages"
            with node.log.path.open("a", encoding="utf-8") as log:
                log.write(f"cutheal restarts {node.name}: {reason}\n")
            node.restart()
            return reason
    return None


def _sent_by(node: Node, prefixes: tuple[str, ...]) -> Counter[str]:
    """Count the messages on some subjects that a server has sent on its current routes, by receiver."""
    sent: Counter[str] = Counter()
    for route in node.api.monitor.document("/routez?subs=detail")["routes"]:
        for subscription in route.get("subscriptions_list_detail", []):
            if subscription["subject"].startswith(prefixes):
                sent[route.get("remote_name", "")] += subscription["msgs"]
    return sent


def _is_idle(node: Node) -> bool:
    """Return whether all of a server's internal queues are empty. Otherwise it may only be slow."""
    return not node.api.monitor.document("/ipqueuesz")
