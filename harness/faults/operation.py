"""What faults and the other commands have in common: each is a value that stands for one call in a test.

A command runs by making that call, and a generated test contains that very call. The tag of a class is the
name of its method, of its command at the prompt, and of its message in the control API. The first line of its
docstring is its help text. Tags and field names must not change.
"""

from collections.abc import Mapping
from operator import attrgetter
from typing import Any, NamedTuple, Self

from msgspec import Struct, structs

from cutheal.harness.faults.roles import Assignment


class MethodCall(NamedTuple):
    """A call of a method of the cluster or, if `node` is set, of that node.

    Example:
        MethodCall("cut", ("s1", "s2"), {"cut": "hold"}).text()  # cluster.cut('s1', 's2', cut='hold')
    """

    method: str
    arguments: tuple[Any, ...] = ()
    keywords: Mapping[str, Any] = {}
    node: str | None = None

    def on(self, cluster: Any) -> Any:
        """Make the call on a `Cluster`, and return its result."""
        receiver = cluster if self.node is None else cluster[self.node]
        method = attrgetter(self.method)(receiver)
        return method(*self.arguments, **self.keywords)

    def text(self, cluster: str = "cluster") -> str:
        """Return the call as Python source code, given the name of the cluster's variable."""
        receiver = cluster if self.node is None else f"{cluster}[{self.node!r}]"
        positional = [repr(argument) for argument in self.arguments]
        keywords = [f"{name}={value!r}" for name, value in self.keywords.items()]
        return f"{receiver}.{self.method}({', '.join(positional + keywords)})"


class ClusterCommand(
    Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True, tag_field="command"
):
    """A call of the cluster's method that the tag names.

    Required fields become positional arguments, and optional ones keyword arguments.
    """

    @classmethod
    def parameters(cls) -> list[structs.FieldInfo]:
        """Return the fields that a command line can set, the required ones first."""
        return sorted(structs.fields(cls), key=lambda field: not field.required)

    @property
    def name(self) -> str:
        """The name of the method and of the command."""
        return str(self.__struct_config__.tag)

    @property
    def call(self) -> MethodCall:
        """The equivalent call in a test."""
        positional, keywords = [], {}
        for field in self.parameters():
            value = getattr(self, field.name)
            if field.required:
                positional.append(value)
            elif value != field.default:
                keywords[field.name] = value
        return MethodCall(self.name, tuple(positional), keywords)

    @property
    def target_groups(self) -> tuple[tuple[str, ...], ...]:
        """The nodes and roles that it names. Those that it treats alike are in one group."""
        return ()

    @property
    def targets(self) -> list[str]:
        """The nodes and roles that it names, in order, and each once."""
        return list(dict.fromkeys(name for group in self.target_groups for name in group))

    def with_targets(self, assignment: Assignment) -> Self:  # noqa: ARG002 - subclasses have targets
        """Return a copy with other targets. Those that are not in `assignment` stay as they are.

        Example:
            KillNode(node="leader").with_targets({"leader": ("s2",)})  # kill s2
        """
        return self


class NodeCommand(ClusterCommand, frozen=True, kw_only=True):
    """A call of the method of one node that the tag names."""

    node: str

    @property
    def call(self) -> MethodCall:
        """The equivalent call in a test."""
        call = super().call
        return call._replace(node=self.node, arguments=call.arguments[1:])

    @property
    def target_groups(self) -> tuple[tuple[str, ...], ...]:
        """The node."""
        return ((self.node,),)

    def with_targets(self, assignment: Assignment) -> Self:
        """Return a copy for the node that `assignment` has in place of this one."""
        return structs.replace(self, node=assigned_node(self.node, assignment))


def assigned_node(name: str, assignment: Assignment) -> str:
    """Return the one node that stands for a name. Raises ValueError unless there is exactly one."""
    [node] = assignment.get(name, (name,))
    return node
