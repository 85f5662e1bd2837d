"""The old names of members of `Cluster`."""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, cast

from cutheal import lazy_types
from cutheal.harness.programs.plan import NodePlan

if TYPE_CHECKING:
    from cutheal.harness.cluster.cluster import Cluster

__tracebackhide__ = True


class ClusterAliases:
    """A base class of `Cluster`."""

    @property
    def triggers(self) -> "lazy_types.Triggers":
        """The old name of `parts.triggers`."""
        return cast("Cluster", self).parts.triggers

    def judge(
        self,
        question: str = "",
        store: "lazy_types.Store | None" = None,
        *,
        model: str = "",
        plan: "lazy_types.WorkloadPlan | None" = None,
        nodes: "Sequence[lazy_types.Node | str]" = (),
        connect: Callable[[NodePlan], Any] | None = None,
        within_s: float = 60,
        **functions: Callable[..., Any],
    ) -> "lazy_types.CheckedWorkload":
        """Call `check` by its old name. `question` is the old name of `model`."""
        if question and model:
            raise TypeError("judge() takes model= or its old name question=, but not both")
        return cast("Cluster", self).check(
            model or question,
            store,
            plan=plan,
            nodes=nodes,
            connect=connect,
            within_s=within_s,
            no_answer=(),
            conflicts="any",
            durable=None,
            **functions,
        )
