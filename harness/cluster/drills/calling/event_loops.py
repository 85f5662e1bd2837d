"""Finds out whether the functions of a drill need the event loop of an asynchronous test.

A lambda does not show whether it returns an awaitable, so it is called once. The drill does not judge that
call.
"""

import inspect
import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace

from cutheal.execution.coroutines import running_loop
from cutheal.harness.cluster.drills.calling.numbers import new_number, parse_numbers
from cutheal.harness.cluster.drills.plan import CALL, DrillPlan
from cutheal.harness.cluster.drills.verdict.obstacles import FIRST_CALLS_WITHIN_REAL_S, inconclusive
from cutheal.harness.machine.waits.interruption import CallBlocked
from cutheal.harness.machine.waits.watchdog import interrupting
from cutheal.harness.programs.protocol import Unsupported
from cutheal.output.stacks import describe_blocked

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


def plan_for_loop(plan: DrillPlan) -> DrillPlan | None:
    """Return a plan whose functions run in the test's loop, or None if the drill may block that loop."""
    if running_loop() is None and not _is_under_trio():
        return None
    first = _first_result(plan)
    if not isinstance(first, Awaitable):
        return None
    under_way = [first]
    if inspect.iscoroutine(first):
        first.close()
        under_way.clear()
    if running_loop() is None:
        raise Unsupported(
            "asynchronous functions need asyncio; under Trio, pass synchronous functions", call=CALL
        )

    def in_loop(function: Callable[..., object]) -> Callable[..., object]:
        async def call(*arguments: object) -> object:
            if under_way:
                await under_way.pop()
            result = function(*arguments)
            return await result if isinstance(result, Awaitable) else result

        return call

    return replace(plan, operation=in_loop(plan.operation), done=plan.done and in_loop(plan.done))


def _first_result(plan: DrillPlan) -> object:
    if plan.done is None:
        return _try("the operation", plan.operation, plan)
    shown = _try("done()", plan.done, plan)
    if isinstance(shown, Awaitable):
        return shown
    number = new_number(taken=parse_numbers(() if shown is None else shown))
    return _try("the operation", lambda: plan.operation(number), plan)


def _try(name: str, function: Callable[[], object], plan: DrillPlan) -> object:
    try:
        with interrupting(max(plan.within_real_s, FIRST_CALLS_WITHIN_REAL_S)) as calls:
            return calls.call(function)
    except CallBlocked as blocked:
        where = describe_blocked(blocked.stack).partition("\n")[0]
        raise inconclusive(
            f"before the event, {name} is {where}; make {name} work without a fault first"
        ) from None
    except Exception:  # noqa: BLE001 - the drill calls it again, and reports that
        return None


def _is_under_trio() -> bool:
    with suppress(KeyError, RuntimeError):
        return sys.modules["trio"].lowlevel.current_task() is not None
    return False
