"""Derives the workload plan of a `cluster.check` block from its model and the functions that it has."""

from collections.abc import Collection, Mapping
from dataclasses import replace

from cutheal.harness.workload.clients import Functions
from cutheal.harness.workload.clients.redis_store import redis_transaction
from cutheal.harness.workload.clients.sql_store import sql_transaction
from cutheal.harness.workload.plan import DEFAULT_MIX, MIXES, WorkloadPlan

__tracebackhide__ = True  # pytest shows an error at the test's own line, unless --full-trace is given.

MIN_CLIENTS = 8
"""A small cluster that responds quickly still gets this many clients."""

THINK_REAL_S = 0.01

APPENDS_PER_KEY = 16
"""Transactions then move on to a new key, because many bugs need a row that was just inserted."""

KEY_CREATING_TRANSACTIONS = (redis_transaction, sql_transaction)
"""The transaction functions that create a missing key when they first write to it."""

_MIX_OPERATIONS = [operation for mix in MIXES.values() for operation in mix]

FUNCTION_NAMES = list(dict.fromkeys(["setup", "write_many", *_MIX_OPERATIONS]))
"""The names under which `cluster.check` accepts functions."""


def plan_for(
    model: str, functions: Functions, plan: WorkloadPlan | None, nodes: int, used_keys: Collection[str] = ()
) -> WorkloadPlan:
    """Return a plan with those of the model's operations for which there are functions.

    Unless the test names its keys, the plan gets new ones, because those of earlier blocks are not empty.
    """
    if model not in MIXES:
        raise ValueError(f"cluster.check: unknown model {model!r}; expected one of {', '.join(MIXES)}")
    if unknown := [name for name in functions if name not in FUNCTION_NAMES]:
        names = ", ".join(FUNCTION_NAMES)
        raise ValueError(f"cluster.check: expected functions named {names}, got {unknown[0]!r}")
    if plan is None:
        plan = WorkloadPlan(
            clients=max(MIN_CLIENTS, 2 * nodes), begin_with=2 * nodes, think_real_s=THINK_REAL_S
        )
    full_mix: Mapping[str, float] = MIXES[model] if plan.mix == DEFAULT_MIX else plan.mix
    mix = {operation: weight for operation, weight in full_mix.items() if operation in functions}
    if not mix:
        given = ", ".join(functions) or "none"
        raise ValueError(f"cluster.check: expected functions for {', '.join(full_mix)}, got {given}")
    if not has_own_keys(plan):
        plan = replace(plan, keys=[f"k{len(used_keys) + number}" for number in range(len(plan.keys))])
        if functions.get("txn") in KEY_CREATING_TRANSACTIONS and not plan.key_appends:
            plan = replace(plan, key_appends=APPENDS_PER_KEY)
    return replace(plan, mix=mix)


def for_a_log(plan: WorkloadPlan) -> WorkloadPlan:
    """Return a plan that only writes, to one key, for a system in which each read replays all data."""
    writes = {operation: weight for operation, weight in plan.mix.items() if operation != "read"}
    return replace(plan, keys=plan.keys[:1], mix=writes)


def scale_plan(plan: WorkloadPlan, speedup: float) -> WorkloadPlan:
    """Return a plan that sends accelerated nodes as many requests per scaled second as before.

    Responses take as long as ever, so this needs more clients. A plan with a single client keeps it.
    """
    if plan.clients == 1:
        return plan
    return replace(
        plan,
        clients=round(plan.clients * speedup),
        begin_with=round(plan.begin_with * speedup),
        think_real_s=plan.think_real_s / speedup,
    )


def has_own_keys(plan: WorkloadPlan | None) -> bool:
    """Return whether a test names its keys. Otherwise each block gets new ones."""
    return plan is not None and plan.keys != WorkloadPlan().keys
