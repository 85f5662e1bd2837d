"""The members of `Node` that only a nodecore node supports."""

from typing import Protocol, cast

from cutheal.harness.nodecore_program.program import raft_address
from cutheal.harness.nodecore_program.raft import RaftView, read_raft
from cutheal.harness.nodecore_program.variants import WITHOUT_CP
from cutheal.harness.programs.protocol import Capability, Observed, Program, Unsupported, require

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class _Node(Observed, Protocol):
    @property
    def program(self) -> Program: ...


class NodecoreNodeMembers:
    """A base class of `Node`."""

    @property
    def raft(self) -> RaftView:
        """The node's current Raft state. The query bypasses all cuts.

        Example:
            cluster.wait_until(lambda: s1.raft.leader, "s2", within_s=60)

        Raises:
            Unsupported: The cluster was not created with `cp=True`.
            ApiError: The node responded with an error.
            Unreachable: The node did not respond.
        """
        call = f"{self._node.plan.name}.raft"
        require(self._node.program, Capability.CP, call)
        if not raft_address(self._node.plan):
            raise Unsupported(WITHOUT_CP, call=call)
        return read_raft(self._node)

    def raft_or_reason(self) -> RaftView | str:
        """Like `raft`, but return the reason as a string if the node does not respond.

        Example:
            print(s1.raft_or_reason())
        """
        try:
            return self.raft
        except self._node.program.no_answer as error:
            return str(error) or type(error).__name__

    @property
    def _node(self) -> _Node:
        return cast("_Node", self)
