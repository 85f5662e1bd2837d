"""`Fault`, the value that stands for a fault whether a test, a schedule, a trigger or the prompt starts it.

A fault knows the call that starts it, the call that ends it, and what it needs. It knows no time and no
event: a `ScheduledFault` or a `Trigger` adds that. The kinds are in `catalog.py`.
"""

import re
from abc import abstractmethod
from collections.abc import Collection, Sequence
from typing import Any, ClassVar

from msgspec import Struct, structs

from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.facts import FaultFacts, FaultKind
from cutheal.harness.faults.operation import ClusterCommand, MethodCall, NodeCommand
from cutheal.harness.faults.selector import (
    DELAYING_KINDS,
    Matching,
    Times,
    check_selective_kind,
    describe_selected_cut,
    make_selector,
)
from cutheal.harness.faults.topology import Grudge


class Fault(ClusterCommand, frozen=True, kw_only=True):
    """A fault as a value. `str()` describes it for people.

    Example:
        fault = PauseNode(node="s1")
        fault.call.on(cluster)
        fault.end_call.on(cluster)
    """

    needs: ClassVar[str | None] = None
    """The `Capability` that the program must have for the fault to start."""
    needs_disk: ClassVar[bool] = False
    needs_process: ClassVar[bool] = False
    """Whether it acts on a running process. Two such faults cannot overlap on one node."""
    leaves_node: ClassVar[str | None] = None
    """The `ProcessState` in which it leaves its node, if it stops the node."""
    ends_with: ClassVar[str | None] = None
    """The method that ends it, or "" if it ends by itself. With None, its call returns an active fault."""
    is_command: ClassVar[bool] = True
    """Whether the prompt and the control API offer it."""

    @classmethod
    def ends_with_restart(cls) -> bool:
        """Return whether its node has to be started again."""
        return cls.ends_with == "restart"

    @property
    def facts(self) -> FaultFacts:
        """What a history stores about it."""
        return FaultFacts(FaultKind.OTHER, nodes=tuple(self.targets))

    @property
    def singled_out(self) -> Collection[str]:
        """The nodes that it affects most."""
        return self.targets

    def check(self) -> None:
        """Raise ValueError now if an argument is one that its call would reject."""

    def start_code(self, cluster: str) -> str:
        """Return the Python code that starts it, given the name of the cluster's variable."""
        return self.call.text(cluster)

    def affected_nodes(self, nodes: Sequence[str]) -> Sequence[str]:  # noqa: ARG002 - one kind affects all
        """Return the nodes whose processes or disks it acts on, given all nodes."""
        return ()

    def conflicts_with(self, other: Fault, nodes: Sequence[str]) -> bool:
        """Return whether two faults cannot be active together, given all nodes."""
        is_exclusive = type(self) is type(other) or (self.needs_process and other.needs_process)
        return is_exclusive and not set(self.affected_nodes(nodes)).isdisjoint(other.affected_nodes(nodes))


class NodeFault(NodeCommand, Fault, frozen=True, kw_only=True):
    """A fault of one node's processes, clock or disk."""

    @property
    def end_call(self) -> MethodCall:
        """The call that ends it, if it has `ends_with`."""
        assert self.ends_with is not None
        return MethodCall(self.ends_with, node=self.node)

    def affected_nodes(self, nodes: Sequence[str]) -> Sequence[str]:
        """Return its node, or all nodes if it names none."""
        return self.targets or nodes

    def __str__(self) -> str:
        return f"{self.name} {self.node}"


class SelectedRequests(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """The `matching=`, `after=` and `times=` of a cut."""

    matching: str | None = None
    pattern: str | None = None
    """A regular expression in place of `matching`. Each of its characters stands for one byte (Latin-1)."""
    after: int = 0
    times: Times = 1

    def __post_init__(self) -> None:
        if self.matching is not None and self.pattern is not None:
            raise ValueError("expected either matching or pattern, got both")
        try:
            make_selector(self.as_matching(), self.times, self.after)
        except re.error as error:
            raise ValueError(f"pattern: {self.pattern!r} is not a regular expression: {error}") from None

    def as_matching(self) -> Matching | None:
        """Return the value for `matching=`."""
        return self.matching if self.pattern is None else re.compile(self.pattern.encode("latin-1"))

    def keywords(self, cut: Cut) -> dict[str, Any]:
        """Return the arguments that select these requests for a cut."""
        keywords: dict[str, Any] = {"times": self.times}
        if self.after:
            keywords["after"] = self.after
        if (matching := self.as_matching()) is not None:
            keywords["matching"] = matching
        if cut.kind in DELAYING_KINDS:
            keywords["direction"] = "requests"
        return keywords


class NetworkFault(Fault, frozen=True, kw_only=True):
    """A cut between endpoints. Its subclasses differ in which edges they cut."""

    needs = "dial map"

    cut: str = "blackhole"
    port: int | None = None
    """The only port that is cut, or None for all."""
    requests: SelectedRequests | None = None
    """The only requests that are cut, or None for all traffic."""

    @classmethod
    def parameters(cls) -> list[structs.FieldInfo]:
        """Leave out `requests`, which is not one argument but several."""
        return [field for field in super().parameters() if field.name != "requests"]

    @property
    @abstractmethod
    def label(self) -> str:
        """Its description without the kind of cut, such as "isolate s1"."""

    @abstractmethod
    def grudge(self, endpoints: Sequence[str]) -> Grudge:
        """Return the edges that it cuts, given all endpoints."""

    @property
    def call(self) -> MethodCall:
        """The equivalent call in a test."""
        call = super().call
        if self.requests is None:
            return call
        return call._replace(keywords={**call.keywords, **self.requests.keywords(Cut.parse(self.cut))})

    @property
    def kind_of_cut(self) -> str:
        """What happens to which traffic, such as "reset on port 80 for the first request"."""
        text = self.cut if self.port is None else f"{self.cut} on port {self.port}"
        if self.requests is None:
            return text
        matching = self.requests.as_matching()
        selector = make_selector(matching, self.requests.times, self.requests.after)
        assert selector is not None
        return text + describe_selected_cut(Cut.parse(self.cut), selector, matching)

    def check(self) -> None:
        """Raise ValueError if the kind of cut or the port is invalid."""
        cut = Cut.parse(self.cut)
        Cut(cut.kind, cut.amounts, self.port)
        if self.requests is not None:
            check_selective_kind(cut)

    def __str__(self) -> str:
        return f"{self.label} ({self.kind_of_cut})"
