"""Waits until restarted nodes are ready, and until each whole system has formed again.

A healthy server may need minutes for that, so `within_s` does not end these waits. But a cluster with a split
brain never forms, and would look like a hang. So once `within_s` has passed, the check prints what the nodes
keep logging, and how their data differs. If the wait fails later, its error has both.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.judging.check import Check
from cutheal.harness.cluster.replication.judging.failure import (
    describe_shown,
    explanation_lines,
    indented_details,
)
from cutheal.harness.cluster.replication.judging.suspects import Suspects, quote_logs
from cutheal.harness.cluster.systems.failover import step_timeout_s
from cutheal.harness.cluster.systems.formation import Formation, NotYet
from cutheal.harness.cluster.waiting.waits import ConditionNotMet
from cutheal.harness.programs.protocol import View
from cutheal.outcomes.failure_facts import with_facts
from cutheal.output.excerpt import join_words, pluralize

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class _Delay(NamedTuple):
    """A wait that has outlasted `within_s`.

    Args:
        left_s: The scaled seconds that it may still last.
        log_lines: What the nodes had logged by then. A cause that is logged only once comes early.
    """

    left_s: float
    log_lines: Sequence[str] = ()


def await_return(check: Check, restarted: Sequence[Node]) -> None:
    """Wait until some nodes that have been started are ready, and each whole system has formed again."""
    await_started(check, restarted)
    parts = check.store.parts
    for part in parts.deployment.systems.values():
        if any(
            not node.is_running and node not in check.store.nodes for node in parts.deployment.nodes_of(part)
        ):
            continue  # The test has left that node down, so the system cannot be formed.
        name, formation = f"{part} to form", Formation(parts.deployment, parts.leaders, part)
        if delay := _try_within_limit(check, name, formation.advance):
            _wait_on(check, partial(parts.waits.wait_formed, part), delay)


def await_started(check: Check, restarted: Sequence[Node]) -> None:
    """Wait until some nodes that have been started are ready."""
    parts = check.store.parts
    for node in restarted:
        delay = _try_within_limit(check, f"{node.name} to be ready", partial(_require_ready, node))
        # Even a node that is ready needs this wait, after which the death of its server is a crash again.
        _wait_on(check, partial(parts.waits.wait_back, node), delay or _Delay(step_timeout_s(parts)))


def _require_ready(node: Node) -> None:
    view = node.lifecycle.outline_or_reason()
    if not (isinstance(view, View) and view.ready):
        raise NotYet(view if isinstance(view, str) else "it is not ready")


def _try_within_limit(check: Check, name: str, step: Callable[[], object]) -> _Delay | None:
    """Repeat a step that raises `NotYet` for `within_s`. Unless it succeeds by then, print what is wrong."""
    timeout_s = step_timeout_s(check.store.parts)
    patience_s = min(check.timing.within_real_s / check.timing.time_scale, timeout_s / 2)
    began = monotonic()

    def has_succeeded() -> bool:
        try:
            step()
        except NotYet:
            if monotonic() - began < patience_s * check.timing.time_scale:
                raise
            return False
        return True

    if check.store.parts.waits.repeat_step(name, has_succeeded, timeout_s):
        return None
    left_s = timeout_s - patience_s
    waited = check.timing.format_duration(monotonic() - began)
    left = check.timing.format_duration(left_s * check.timing.time_scale)
    logs = quote_logs(check, Suspects(check.store.names))
    _, comparison = _compare_data(check)
    check.timing.progress.report_details(
        f"waiting for {name} after {waited}; a slow server gets another {left}", [*logs, *comparison]
    )
    return _Delay(left_s, logs)


def _wait_on(check: Check, wait: Callable[[float], object], delay: _Delay) -> None:
    """Call a wait of the cluster with the time that is left. Its error begins with the data and the logs."""
    try:
        wait(delay.left_s)
    except ConditionNotMet as error:
        do_differ, comparison = _compare_data(check)
        remark = ", and its nodes differ," if do_differ else ""
        headline = f"The cluster does not recover{remark} {check.course.moment}"
        error.args = (
            "\n".join([headline, *comparison, *delay.log_lines, *explanation_lines(check), str(error)]),
        )
        check.verdict.failure = headline
        raise with_facts(error, headline=headline) from None


def _compare_data(check: Check) -> tuple[bool, list[str]]:
    """Read all keys. Return whether the nodes that respond differ, and lines that say so."""
    shown = check.client.replicas.read(list(check.client.keys.stories))
    names = [name for name in check.store.names if any(name in values for values in shown.values())]
    lines = [f"  {name} serves no read: {error}" for name, error in check.client.replicas.errors.items()]
    differing = {key: values for key, values in shown.items() if len(set(values.values())) > 1}
    if differing:
        lines.append(f"  {join_words(names)} differ in {len(differing)} of {pluralize(len(shown), 'key')}:")
        lines += [f"  {line}" for line in indented_details(describe_shown(differing))]
    elif len(names) > 1:
        lines.append(f"  {join_words(names)} show the same data.")
    return bool(differing), lines
