"""nodecore with one node whose wall clock is ahead. Unlike `node.clock`, this needs no permission."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from cutheal import Nodecore, NodePlan
from cutheal.harness.programs.protocol import Start

AHEAD_REAL_S = 3600


@dataclass(frozen=True, kw_only=True)
class NodecoreWithClockAhead(Nodecore):
    ahead: str
    """The name of the node."""

    def start(self, plan: NodePlan) -> Start:
        start = super().start(plan)
        return replace(start, entry=f"{__name__}:main") if plan.name == self.ahead else start


def main(argv: Sequence[str]) -> int:
    from cutheal.nodecore import __main__ as node  # noqa: PLC0415 - only the node's process needs it

    true_offset_s = node.clock_offset_s
    node.clock_offset_s = lambda: true_offset_s() + AHEAD_REAL_S
    return node.main(argv)
