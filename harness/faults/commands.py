"""The commands that change a cluster: every fault, and those that end a fault or retire a node."""

from cutheal.harness.faults.catalog import FAULT_TYPES
from cutheal.harness.faults.operation import ClusterCommand, MethodCall, NodeCommand


class Terminate(NodeCommand, frozen=True, kw_only=True, tag="terminate"):
    """Shut a node down gracefully with SIGTERM."""


class Resume(NodeCommand, frozen=True, kw_only=True, tag="resume"):
    """Resume a paused node."""


class Restart(NodeCommand, frozen=True, kw_only=True, tag="restart"):
    """Restart a node. With wipe=true, its data directory is emptied first."""

    wipe: bool = False


class RemoveNode(NodeCommand, frozen=True, kw_only=True, tag="remove_node"):
    """Remove a node from the cluster."""

    @property
    def call(self) -> MethodCall:
        """The equivalent call in a test, which is a method of the cluster."""
        return MethodCall(self.name, (self.node,))


class FailOver(ClusterCommand, frozen=True, kw_only=True, tag="fail_over"):
    """Replace the leader, with by=kill (the default), partition, silence or switchover."""

    target: str | None = None
    by: str = "kill"
    key: str | None = None


class Heal(ClusterCommand, frozen=True, kw_only=True, tag="heal"):
    """Heal all faults, or the one with the given number."""

    fault: int = 0

    def __post_init__(self) -> None:
        if self.fault < 0:
            raise ValueError(f"fault: expected the number of a fault, which is positive, got {self.fault}")


_IN_ORDER_OF_HELP: list[type[ClusterCommand]] = [
    *(fault_type for fault_type in FAULT_TYPES if fault_type.is_command),
    FailOver,
    RemoveNode,
    Terminate,
    Resume,
    Restart,
    Heal,
]

COMMAND_TYPES = {str(command_type.__struct_config__.tag): command_type for command_type in _IN_ORDER_OF_HELP}
"""The class of each command, by its name."""
