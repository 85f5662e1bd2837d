"""Brings up the nodes that wait for others (`after=`), and runs the steps that form a system (`form=`).

A node starts as soon as all that it waits for is ready, so independent parts of a cluster start in parallel.
"""

import re
from collections.abc import Callable, Mapping, Sequence

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.nodes.startup import (
    boot_timeout_hint,
    last_log_line,
    log_tail,
    startup_status,
    with_progress,
)
from cutheal.harness.cluster.waiting.waits import BOOT_POLL_REAL_S, NodeDied, Waits
from cutheal.harness.plan.start_steps import FormingStep, Step
from cutheal.harness.programs.protocol import View
from cutheal.outcomes.failure_facts import attached_facts

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

_CONNECTION_ERROR = re.compile(
    r"refused|ECONN|(not|n't|failed to|unable to) connect|connect\w* ?(error|fail|time)|starting up",
    re.IGNORECASE,
)
"""Matches the ways in which common clients report that their server is not up."""

LOG_LINES_SEARCHED = 20


class OrderedStart:
    """Performs the steps of one start.

    Args:
        plan: The `start_steps` of the cluster's plan.
        nodes: All nodes of the cluster, whether or not they have been started.
        waits: The cluster's waits.
        within_s: How long each step may wait for its nodes, in scaled seconds.
    """

    def __init__(
        self, plan: Mapping[Step, Sequence[Step]], nodes: Sequence[Node], waits: Waits, within_s: float
    ) -> None:
        self._plan = plan
        self._nodes = {node.name: node for node in nodes}
        self._waits = waits
        self._within_s = within_s
        self._ready: set[str] = set()
        self._blocker = nodes[0]
        """The node that was last found not to be ready."""

    def run(self, start: Callable[[Node], object], form: Callable[[FormingStep, list[Node]], object]) -> None:
        """Perform all steps that wait for something. The other nodes must have been started."""
        pending = [step for step in self._plan if step.needs_ready]
        while pending:
            self._mark_unformed(pending)
            unblocked = [step for step in pending if not set(self._plan[step]) & set(pending)]
            step = self._wait_for_any(unblocked)
            nodes = [self._nodes[name] for name in step.names]
            if step.part:
                self._waits.wait_started(step.part, self._within_s)
            elif step.form:
                form(step.form, nodes)
                self._ready -= set(step.names)  # Forming may have restarted or reconfigured them.
            else:
                start(nodes[0])
            pending.remove(step)
        self._mark_unformed(pending)

    def _mark_unformed(self, pending: Sequence[Step]) -> None:
        for name, node in self._nodes.items():
            node.lifecycle.awaits_forming = any(step.is_forming and name in step.names for step in pending)

    def _wait_for_any(self, steps: Sequence[Step]) -> Step:
        """Return the first of these steps whose nodes are all ready."""
        due: list[Step] = []

        def observe() -> View | str:
            views = [self._first_unready(step) for step in reversed(steps)][::-1]
            due[:] = [step for step, view in zip(steps, views, strict=True) if view is None]
            return views[0] or "ready"

        def describe(view: View | str) -> str:
            blocker = self._blocker
            status = f"{blocker.name}: {startup_status(blocker.state, view)}"
            hint = boot_timeout_hint(blocker.state, view, self._within_s)
            return f"{status}\n{log_tail(blocker.name, blocker.log)}{hint}"

        def progress(view: View | str) -> str:
            blocker = self._blocker
            status = startup_status(blocker.state, view) + last_log_line(blocker.name, blocker.log)
            return f"{blocker.name}: {status}"

        on_progress = self._blocker.state.on_progress
        logs = self._waits.watch_logs(steps[0].needs_ready)
        is_due = with_progress(lambda _: bool(due), f"nodes before {steps[0]}", progress, on_progress, logs)
        goal = f"{', '.join(steps[0].needs_ready)} to be ready, before {steps[0]}"
        self._waits.wait(goal, observe, is_due, self._within_s, describe, BOOT_POLL_REAL_S, logs=logs)
        return due[0]

    def _first_unready(self, step: Step) -> View | str | None:
        for name in step.needs_ready:
            if name in self._ready:
                continue
            node = self._nodes[name]
            view = node.lifecycle.outline_or_reason()
            if isinstance(view, str) or not view.ready:
                self._blocker = node
                return view
            node.lifecycle.on_ready()
            self._ready.add(name)
        return None


def order_hint(error: NodeDied, nodes: Sequence[Node]) -> str | None:
    """Return advice if a node seems to have died at its start because another one was not up yet."""
    node_exit = attached_facts(error).node_exit
    dead = next((node for node in nodes if node_exit and node.name == node_exit.node), None)
    if dead is None or not _CONNECTION_ERROR.search("\n".join(dead.log.last_lines(LOG_LINES_SEARCHED))):
        return None
    awaited = dead.state.spec.after
    others = [node for node in nodes if node is not dead and node.name not in awaited]
    others = [node for node in others if not (node.state.part or dead.state.part)]  # Systems start first.
    # A node more likely needs another program, such as its database, than one of its own kind.
    candidates = [node for node in others if node.state.spec.family != dead.state.spec.family] or others
    if not candidates:
        return None
    if dead.state.spec.container:
        remedy = f'depends_on, or after={{"{candidates[0].name}": "healthy"}}'
    else:
        remedy = f'ExternalProgram(..., after=["{candidates[0].name}"])'
    return f"nodes start at the same time; if {dead.name} needs another one to be up, say so with {remedy}"
