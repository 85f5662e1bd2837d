"""The operations that a test can perform on a cluster, as serializable commands (the command pattern).

A command runs by calling the same public method that a test would call, and a generated test contains that
very call. The first line of each command's docstring is its help text at the interactive prompt. Tags and
field names are part of the control API, and must not change.
"""

from collections.abc import Mapping
from operator import attrgetter
from typing import Any, NamedTuple, get_args

from msgspec import UNSET, Struct, structs

from cutheal.harness.faults import schedule
from cutheal.harness.faults.parameters import DiskFaultKind


class MethodCall(NamedTuple):
    """A call of a method of the cluster or, if `node` is set, of that node.

    Example:
        MethodCall("cut", ("s1", "s2"), {"cut": "hold"}).text()  # cluster.cut('s1', 's2', cut='hold')
    """

    method: str
    arguments: tuple[Any, ...] = ()
    keywords: Mapping[str, Any] = {}
    node: str = ""

    def on(self, cluster: Any) -> Any:
        """Make the call on a `Cluster`, and return its result."""
        receiver = cluster[self.node] if self.node else cluster
        method = attrgetter(self.method)(receiver)
        return method(*self.arguments, **self.keywords)

    def text(self, cluster: str = "cluster") -> str:
        """Return the call as Python source code, given the name of the cluster's variable."""
        receiver = f"{cluster}[{self.node!r}]" if self.node else cluster
        positional = [repr(argument) for argument in self.arguments]
        keywords = [f"{name}={value!r}" for name, value in self.keywords.items()]
        return f"{receiver}.{self.method}({', '.join(positional + keywords)})"


class ClusterCommand(
    Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True, tag_field="order"
):
    """A command that calls the method named by its tag.

    Required fields become positional arguments, and optional ones keyword arguments.
    """

    @property
    def name(self) -> str:
        """The command's tag in JSON."""
        return str(self.__struct_config__.tag)

    @property
    def call(self) -> MethodCall:
        """The equivalent call in a test."""
        positional, keywords = [], {}
        for field in structs.fields(self):
            value = getattr(self, field.name)
            if field.required:
                positional.append(value)
            elif value != field.default:
                keywords[field.name] = value
        return MethodCall(self.name, tuple(positional), keywords)


class _NodeCommand(ClusterCommand, frozen=True, kw_only=True):
    node: str

    @property
    def call(self) -> MethodCall:
        call = super().call
        return call._replace(node=self.node, arguments=call.arguments[1:])


class PartitionNodes(ClusterCommand, frozen=True, kw_only=True, tag="partition"):
    """Partition the network into sides. An endpoint on two sides is a bridge."""

    sides: tuple[tuple[str, ...], ...]
    cut: str = "blackhole"
    port: int | None = None

    @property
    def call(self) -> MethodCall:
        """The equivalent call in a test, with each side as a list."""
        return super().call._replace(arguments=tuple(map(list, self.sides)))


class Isolate(ClusterCommand, frozen=True, kw_only=True, tag="isolate"):
    """Cut one endpoint off from all others."""

    node: str
    cut: str = "blackhole"
    port: int | None = None


class CutOneWay(ClusterCommand, frozen=True, kw_only=True, tag="cut"):
    """Cut one direction, so that the source's messages do not reach the target."""

    source: str
    target: str
    cut: str = "blackhole"
    port: int | None = None


class KillNode(_NodeCommand, frozen=True, kw_only=True, tag="kill"):
    """Kill a node with SIGKILL."""


class Terminate(_NodeCommand, frozen=True, kw_only=True, tag="terminate"):
    """Shut a node down gracefully with SIGTERM."""


class PauseNode(_NodeCommand, frozen=True, kw_only=True, tag="pause"):
    """Pause a node with SIGSTOP. Its connections stay open."""


class Resume(_NodeCommand, frozen=True, kw_only=True, tag="resume"):
    """Resume a paused node."""


class Restart(_NodeCommand, frozen=True, kw_only=True, tag="restart"):
    """Restart a node. With wipe=true, its data directory is emptied first."""

    wipe: bool = False


class LosePower(ClusterCommand, frozen=True, kw_only=True, tag="lose_power"):
    """Cut the power of one node or all, losing unsynced writes. Needs disks."""

    node: str = ""
    seed: int | None = None

    @property
    def call(self) -> MethodCall:
        """The equivalent call in a test: of the node's method if one is named, or else of the cluster's."""
        keywords = {name: value for name, value in super().call.keywords.items() if name != "node"}
        return MethodCall(self.name, (), keywords, self.node)


class SetClock(_NodeCommand, frozen=True, kw_only=True, tag="clock"):
    """Skew a node's clock, such as by +30s, -1h or x1.01."""

    wrong: str


class InjectDiskFault(_NodeCommand, frozen=True, kw_only=True, tag="disk"):
    """Make a node's disk full, slower by ms, or fail every fsync. Needs disks."""

    trouble: DiskFaultKind
    ms: float = 100.0

    @property
    def call(self) -> MethodCall:
        """The equivalent call in a test: `disk.full()`, `disk.slow(100)` or `disk.fail("fsync")`."""
        calls = {
            "full": MethodCall("disk.full", node=self.node),
            "slow": MethodCall("disk.slow", (self.ms,), node=self.node),
            "fsync": MethodCall("disk.fail", ("fsync",), node=self.node),
        }
        return calls[self.trouble]


class AddNode(ClusterCommand, frozen=True, kw_only=True, tag="add_node"):
    """Add a node, if the program supports membership changes."""


class RemoveNode(ClusterCommand, frozen=True, kw_only=True, tag="remove_node"):
    """Remove a node from the cluster."""

    node: str


class Heal(ClusterCommand, frozen=True, kw_only=True, tag="heal"):
    """Heal all faults, or the one with the given number."""

    fault: int = 0


_NetworkCommand = PartitionNodes | Isolate | CutOneWay
_ProcessCommand = KillNode | Terminate | PauseNode | Resume | Restart
_MachineCommand = LosePower | SetClock | InjectDiskFault
AnyClusterCommand = _NetworkCommand | _ProcessCommand | _MachineCommand | AddNode | RemoveNode | Heal

COMMAND_TYPES: dict[str, type[AnyClusterCommand]] = {
    str(command_type.__struct_config__.tag): command_type for command_type in get_args(AnyClusterCommand)
}
"""The class of each command, by its tag."""

_COMMAND_BY_FAULT_KIND = {
    "one-way": "cut",
    "join": "add_node",
    "power": "lose_power",
    "all-power": "lose_power",
    "upgrade": "terminate",
    "rot": "kill",  # files are corrupted while their node is down
}
"""The kinds of scheduled faults whose command has a different name."""


def command_for(fault: schedule.Fault) -> AnyClusterCommand:
    """Return the command that starts a scheduled fault.

    Raises:
        ValueError: The fault waits for a log line or selects requests. `fault_calls.py` covers those.
    """
    if isinstance(fault, schedule.OnLog) or getattr(fault, "requests", UNSET) is not UNSET:
        raise ValueError(f"there is no command for `{fault}`; inject it from a test or a schedule")
    command_type = COMMAND_TYPES[_COMMAND_BY_FAULT_KIND.get(fault.kind, fault.kind)]
    fields: dict[str, Any] = {name: getattr(fault, name, UNSET) for name in command_type.__struct_fields__}
    return command_type(**{name: value for name, value in fields.items() if value is not UNSET})
