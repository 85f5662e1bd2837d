"""Lets a leaving node hand over the writes that only it has, if its program has the method `set_draining`.

nodecore needs this. It acknowledges a write before it sends it, and the others take no data from a node that
is off their lists, so a removal would lose the writes of its last second.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.roster import Roster
from cutheal.harness.cluster.waiting.waits import Waits

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

HAND_OVER_WITHIN_S = 200.0


@contextmanager
def drained(node: Node, roster: Roster, waits: Waits) -> Iterator[None]:
    """Make a node refuse writes, and wait until the peers that no fault keeps from it have all its changes.

    If the block fails, the node stays a member, and takes writes again.
    """
    program = node.program
    set_draining = getattr(program, "set_draining", None)
    if set_draining is None:
        yield
        return

    def obstacle() -> str | None:
        peers = [
            peer for peer in roster.nodes if peer is not node and waits.leaders.is_undisturbed([node, peer])
        ]
        if not peers:
            return None
        try:
            set_draining(node, enabled=True)
            pending = program.view(node).pending_for or {}
        except program.no_answer as error:
            return str(error)
        behind = [peer.name for peer in peers if peer.address in pending]
        return f"it has changes for {', '.join(behind)}" if behind else None

    try:
        waits.wait(
            f"{node.name} to hand over its writes",
            obstacle,
            lambda text: text is None,
            HAND_OVER_WITHIN_S,
            str,
        )
        yield
    except BaseException:
        if node.is_running:
            with suppress(*program.no_answer):
                set_draining(node, enabled=False)
        raise
