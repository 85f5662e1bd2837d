"""Every kind of fault that a cluster can take, each declared once.

A class that is listed in `FAULT_TYPES` can be scheduled, and is a command at the prompt.
"""

from collections.abc import Collection, Sequence
from math import isfinite
from typing import Literal, Self

from msgspec.structs import replace

from cutheal.harness.faults.events import compile_log_pattern, describe_log_event
from cutheal.harness.faults.facts import FaultFacts, FaultKind
from cutheal.harness.faults.model import Fault, NetworkFault, NodeFault
from cutheal.harness.faults.operation import MethodCall, assigned_node
from cutheal.harness.faults.parameters import SLOW_MAX_MS, ClockSkew, DiskFaultKind, require_integer
from cutheal.harness.faults.roles import Assignment
from cutheal.harness.faults.topology import Grudge, groups, one_way


class PartitionNodes(NetworkFault, frozen=True, kw_only=True, tag="partition"):
    """Partition the network into sides. An endpoint on two sides is a bridge."""

    sides: tuple[tuple[str, ...], ...]

    @property
    def call(self) -> MethodCall:
        return super().call._replace(arguments=tuple(map(list, self.sides)))

    @property
    def target_groups(self) -> tuple[tuple[str, ...], ...]:
        return self.sides

    @property
    def singled_out(self) -> Collection[str]:
        return min(self.sides, key=len)

    @property
    def label(self) -> str:
        return "partition " + " | ".join("{" + ", ".join(side) + "}" for side in self.sides)

    @property
    def facts(self) -> FaultFacts:
        return FaultFacts(FaultKind.PARTITION, sides=self.sides)

    def grudge(self, _endpoints: Sequence[str]) -> Grudge:
        return groups(*self.sides)

    def with_targets(self, assignment: Assignment) -> Self:
        sides = [[node for name in side for node in assignment.get(name, (name,))] for side in self.sides]
        return replace(self, sides=tuple(map(tuple, sides)))

    def check(self) -> None:
        super().check()
        if len(self.sides) < 2 or not all(self.sides):
            raise ValueError(f"expected two sides or more with a node in each, got {list(self.sides)}")
        if not groups(*self.sides).edges:
            raise ValueError(f"expected nodes on different sides, got all of them on one: {list(self.sides)}")


class Isolate(NetworkFault, frozen=True, kw_only=True, tag="isolate"):
    """Cut one endpoint off from all others."""

    node: str

    @property
    def target_groups(self) -> tuple[tuple[str, ...], ...]:
        return ((self.node,),)

    @property
    def label(self) -> str:
        return f"isolate {self.node}"

    @property
    def facts(self) -> FaultFacts:
        return FaultFacts(FaultKind.ISOLATION, nodes=(self.node,))

    def grudge(self, endpoints: Sequence[str]) -> Grudge:
        return groups([self.node], [other for other in endpoints if other != self.node])

    def with_targets(self, assignment: Assignment) -> Self:
        return replace(self, node=assigned_node(self.node, assignment))


class CutOneWay(NetworkFault, frozen=True, kw_only=True, tag="cut"):
    """Cut one direction, so that the source's messages do not reach the target."""

    source: str
    target: str

    @property
    def target_groups(self) -> tuple[tuple[str, ...], ...]:
        return (self.source,), (self.target,)

    @property
    def label(self) -> str:
        return f"cut {self.source} -> {self.target}"

    @property
    def facts(self) -> FaultFacts:
        return FaultFacts(FaultKind.ONE_WAY, nodes=(self.source, self.target))

    def grudge(self, _endpoints: Sequence[str]) -> Grudge:
        return one_way([self.source], [self.target])

    def with_targets(self, assignment: Assignment) -> Self:
        source, target = assigned_node(self.source, assignment), assigned_node(self.target, assignment)
        return replace(self, source=source, target=target)

    def check(self) -> None:
        super().check()
        if self.source == self.target:
            raise ValueError(f"expected two nodes, got {self.source!r} twice")


class KillNode(NodeFault, frozen=True, kw_only=True, tag="kill"):
    """Kill a node with SIGKILL."""

    needs = "kill"
    needs_process = True
    leaves_node = "killed"
    ends_with = "restart"


class PauseNode(NodeFault, frozen=True, kw_only=True, tag="pause"):
    """Pause a node with SIGSTOP. Its connections stay open."""

    needs = "pause"
    needs_process = True
    leaves_node = "paused"
    ends_with = "resume"


class LosePower(NodeFault, frozen=True, kw_only=True, tag="lose_power"):
    """Cut the power of one node or all, losing unsynced writes. Needs disks."""

    needs = "kill"
    needs_disk = True
    needs_process = True
    leaves_node = "without power"
    ends_with = "restart"

    node: str = ""
    seed: int | None = None
    """Selects unsynced writes that reach the disk anyway. With None, all of them are lost."""

    @property
    def call(self) -> MethodCall:
        return MethodCall(self.name, (), {} if self.seed is None else {"seed": self.seed}, self.node or None)

    @property
    def target_groups(self) -> tuple[tuple[str, ...], ...]:
        return super().target_groups if self.node else ()

    def __str__(self) -> str:
        subject = f"{self.node} loses" if self.node else "all nodes lose"
        return f"{subject} power" + ("" if self.seed is None else f" (seed {self.seed})")


class SetClock(NodeFault, frozen=True, kw_only=True, tag="clock"):
    """Skew a node's clock, such as by +30s, -1h or x1.01."""

    needs = "pause"
    needs_process = True

    wrong: str

    @property
    def facts(self) -> FaultFacts:
        return FaultFacts(FaultKind.CLOCK, nodes=(self.node,), detail=self.wrong)

    def check(self) -> None:
        ClockSkew.parse(self.wrong)

    def __str__(self) -> str:
        return f"clock of {self.node} {self.wrong}"


class InjectDiskFault(NodeFault, frozen=True, kw_only=True, tag="disk"):
    """Make a node's disk full, slower by ms, or fail every fsync. Needs disks."""

    needs_disk = True

    trouble: DiskFaultKind
    ms: float = 100.0
    """The delay that a slow disk adds to each sync."""

    @property
    def call(self) -> MethodCall:
        calls = {
            "full": MethodCall("disk.full", node=self.node),
            "slow": MethodCall("disk.slow", (self.ms,), node=self.node),
            "fsync": MethodCall("disk.fail", ("fsync",), node=self.node),
        }
        return calls[self.trouble]

    @property
    def facts(self) -> FaultFacts:
        delay = f"{self.ms:g} ms" if self.trouble == "slow" else None
        return FaultFacts(FaultKind.DISK, nodes=(self.node,), state=self.trouble, detail=delay)

    def check(self) -> None:
        if self.trouble == "slow" and not 0 < self.ms <= SLOW_MAX_MS:
            raise ValueError(f"expected ms of more than 0 and up to {SLOW_MAX_MS}, got {self.ms}")

    def __str__(self) -> str:
        symptoms = {"full": "is full", "slow": f"is {self.ms:g} ms slower", "fsync": "fails to sync"}
        return f"disk of {self.node} {symptoms[self.trouble]}"


class AddNode(Fault, frozen=True, kw_only=True, tag="add_node"):
    """Add a node, if the program supports membership changes."""

    needs = "growth"
    ends_with = "remove_node"

    def __str__(self) -> str:
        return "a new node joins"


class CorruptFiles(NodeFault, frozen=True, kw_only=True, tag="rot"):
    """Bit rot: kill a node, and flip one bit in its files while it is down."""

    needs = "kill"
    needs_disk = True
    needs_process = True
    leaves_node = "killed"
    ends_with = "restart"
    is_command = False

    seed: int = 0
    files: str = "**/*"

    @property
    def call(self) -> MethodCall:
        return KillNode(node=self.node).call

    def start_code(self, cluster: str) -> str:
        flip = MethodCall("disk.flip_bits", (self.files,), {"seed": self.seed}, self.node)
        return f"{self.call.text(cluster)}\n{flip.text(cluster)}"

    def __str__(self) -> str:
        return f"a bit of {self.node} flips in {self.files} (seed {self.seed})"


class UpgradeNode(NodeFault, frozen=True, kw_only=True, tag="upgrade"):
    """Shut a node down, to be restarted with the `upgrade_to` program of the nemesis."""

    needs_process = True
    leaves_node = "terminated"
    ends_with = "restart"
    is_command = False

    @property
    def call(self) -> MethodCall:
        return MethodCall("terminate", node=self.node)


class SwitchOver(Fault, frozen=True, kw_only=True, tag="switchover"):
    """Make the leader hand over, and stay as a replica. It is over when its call returns."""

    needs = "restart"
    ends_with = ""
    is_command = False

    target: str | None = None
    """The key of the system, if there are several."""

    @property
    def call(self) -> MethodCall:
        return MethodCall("fail_over", (self.target,) if self.target else (), {"by": self.name})

    def __str__(self) -> str:
        return f"switchover of {self.target}" if self.target else "switchover"


LogAction = Literal["kill", "pause", "isolate"]


class AtLogLine(Fault, frozen=True, kw_only=True, tag="on_log"):
    """Kill, pause or isolate the first node that logs a matching line."""

    is_command = False

    pattern: str
    action: LogAction = "kill"
    after: int = 0
    """How many matching lines are ignored first."""
    lasts_s: float | None = None
    """How long the node stays down or cut off. With None, that lasts until the trigger ends."""
    optional: bool = False
    """Whether the line may fail to come. In a bundle, a fault that is still optional did not start."""

    def fault_at(self, node: str) -> KillNode | PauseNode | Isolate:
        """Return the fault that starts if this node logs the line."""
        types: dict[LogAction, type[KillNode | PauseNode | Isolate]] = {
            "kill": KillNode,
            "pause": PauseNode,
            "isolate": Isolate,
        }
        return types[self.action](node=node)

    @property
    def call(self) -> MethodCall:
        return MethodCall(self.name, (self.pattern,), {"after": self.after} if self.after else {})

    def start_code(self, cluster: str) -> str:
        action = MethodCall(self.action, (), {} if self.lasts_s is None else {"for_s": self.lasts_s})
        return action.text(self.call.text(cluster))

    def check(self) -> None:
        compile_log_pattern(self.pattern)
        require_integer("after", self.after, least=0)
        if self.lasts_s is not None and not (isfinite(self.lasts_s) and self.lasts_s >= 0):
            raise ValueError(f"expected lasts_s of 0 or more scaled seconds, got {self.lasts_s}")

    def __str__(self) -> str:
        duration = "" if self.lasts_s is None else f" for {self.lasts_s:g} s"
        return f"{self.action} a node{duration} {describe_log_event(self.pattern, 'it', self.after)}"


FAULT_TYPES: tuple[type[Fault], ...] = (
    PartitionNodes,
    Isolate,
    CutOneWay,
    KillNode,
    PauseNode,
    LosePower,
    SetClock,
    InjectDiskFault,
    AddNode,
    CorruptFiles,
    UpgradeNode,
    AtLogLine,
    SwitchOver,
)
"""All kinds, in the order in which the prompt's help lists them."""
