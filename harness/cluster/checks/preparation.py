"""Turns the arguments of `cluster.check` into the clients and the plan of one block."""

from collections.abc import Sequence
from functools import partial
from itertools import cycle

from cutheal.execution.clock import monotonic
from cutheal.harness.checkers.model_registry import EVENTUAL
from cutheal.harness.cluster.check_log import Checks
from cutheal.harness.cluster.checks import check_plan
from cutheal.harness.cluster.checks.checked_workload import CheckedWorkload
from cutheal.harness.cluster.checks.store_choice import StoreArguments, choose_store
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.workload.eventual_workload import EventualWorkload
from cutheal.harness.workload.plan import WorkloadPlan

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


def prepare_check(
    parts: ClusterParts,
    arguments: StoreArguments,
    plan: WorkloadPlan | None,
    within_s: float,
    no_answer: Sequence[type[Exception]],
    conflicts: str | None,
    durable: bool | None,
) -> CheckedWorkload:
    """Return a block that has not been entered yet."""
    model, choice = arguments.model, choose_store(parts.deployment, arguments)
    parts.features[Checks].latest_began = monotonic()
    workload = check_plan.plan_for(model, choice.functions, plan, len(choice.nodes), parts.keys.used)
    if choice.is_log and plan is None:
        workload = check_plan.for_a_log(workload)
    workload = check_plan.scale_plan(workload, parts.mode.speedup)
    has_fixed_keys = "setup" in arguments.functions or check_plan.has_own_keys(plan)
    parts.keys.fixed_by_test |= has_fixed_keys
    if model != EVENTUAL:
        if conflicts not in (None, "any") or durable is not None:
            raise ValueError(
                f'cluster.check: conflicts= and durable= need the model "eventual", got {model!r}'
            )
        return CheckedWorkload(parts, model, choice, workload, within_s, no_answer)
    promises = choice.promises(parts.deployment, conflicts, durable)
    writers = [node.name for node in choice.nodes[: workload.clients]]
    owners = dict(zip(workload.keys, cycle(writers))) if promises.conflicts == "avoid" else None
    workload_type = partial(EventualWorkload, renews_keys=not has_fixed_keys, owners=owners)
    return CheckedWorkload(
        parts, model, choice, workload, within_s, no_answer, promises=promises, workload_type=workload_type
    )
