"""Brings up the nodes that wait for others (`after=`), and runs the steps that form a system (`form=`).

A node starts as soon as all that it waits for is ready, so independent parts of a cluster start in parallel.
"""

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter

from cutheal.failure_facts import attached_facts
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.nodes.startup import (
    boot_timeout_hint,
    last_log_line,
    log_tail,
    startup_status,
    with_progress,
)
from cutheal.harness.cluster.waiting.waits import BOOT_POLL_REAL_S, NodeDied, Waits
from cutheal.harness.programs import protocol
from cutheal.harness.programs.part import Part
from cutheal.harness.programs.protocol import Program, ProgramError, View

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

_CONNECTION_ERROR = re.compile(
    r"refused|ECONN|(not|n't|failed to|unable to) connect|connect\w* ?(error|fail|time)|starting up",
    re.IGNORECASE,
)
"""Matches the ways in which common clients report that their server is not up."""

LOG_LINES_SEARCHED = 20

FormingStep = Callable[..., object]


@dataclass(frozen=True, slots=True)
class Step:
    """Starts one node, or forms several: with their `form`, or as the system of a `part`."""

    names: tuple[str, ...]
    needs_ready: tuple[str, ...] = field(compare=False)
    form: FormingStep | None = field(default=None, compare=False)
    part: Part | None = field(default=None, compare=False)
    is_forming: bool = False

    def __str__(self) -> str:
        return f"{'forming' if self.is_forming else 'starting'} {self.part or ', '.join(self.names)}"


def plan_start(programs: Mapping[str, Program], parts: Collection[Part] = ()) -> dict[Step, list[Step]]:
    """Return the steps that bring a cluster up, each with those that have to come before it.

    The nodes that belong to no whole system are its applications, and start when all systems are formed.

    Raises:
        ProgramError: A node waits for one that does not exist, or nodes wait for each other.
    """
    forming: dict[str, Step] = {}
    for part in parts:
        names = tuple(part.programs)
        forming |= dict.fromkeys(names, Step(names, names, part=part, is_forming=True))
    starts = {}
    for name in programs:
        awaited = (*(() if name in forming else forming), *_awaited_by(name, programs, parts))
        starts[name] = Step((name,), tuple(dict.fromkeys(awaited)))
    for name, program in programs.items():
        if (form := protocol.forming_step(program)) and name not in forming:
            names = tuple(other for other in programs if protocol.forming_step(programs[other]) == form)
            forming |= dict.fromkeys(names, Step(names, names, form, is_forming=True))
    plan = {step: [starts[name] for name in step.names] for step in forming.values()}
    for name, step in starts.items():
        # A node cannot wait until its own system is formed, because that takes the node itself.
        systems = [forming[other] for other in step.needs_ready if other in forming]
        plan[step] = [starts[other] for other in step.needs_ready]
        plan[step] += [system for system in systems if name not in system.names]
    try:
        TopologicalSorter(plan).prepare()
    except CycleError as error:
        cycle = " waits for ".join(map(str, reversed(error.args[1])))
        raise ProgramError(f"after: the nodes wait for each other: {cycle}") from None
    return plan


def _awaited_by(name: str, programs: Mapping[str, Program], parts: Collection[Part]) -> tuple[str, ...]:
    keys = [part.key for part in parts]
    awaited = tuple(other for other in protocol.starts_after(programs[name]) if other not in keys)
    if unknown := [other for other in awaited if other not in programs]:
        raise ProgramError(f"after: expected nodes among {', '.join(programs)}, got {unknown[0]!r}")
    if name in awaited:  # Nodes that the rest of their kind waits for do not wait for each other.
        return tuple(other for other in awaited if programs[other] != programs[name])
    return awaited


class OrderedStart:
    """Performs the steps of one start.

    Args:
        plan: The result of `plan_start`.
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
    awaited = protocol.starts_after(dead.program)
    others = [node for node in nodes if node is not dead and node.name not in awaited]
    others = [node for node in others if not (node.state.part or dead.state.part)]  # Systems start first.
    # A node more likely needs another program, such as its database, than one of its own kind.
    candidates = [node for node in others if node.program != dead.program] or others
    if not candidates:
        return None
    if protocol.names_of_container(dead.program):
        remedy = f'depends_on, or after={{"{candidates[0].name}": "healthy"}}'
    else:
        remedy = f'ExternalProgram(..., after=["{candidates[0].name}"])'
    return f"nodes start at the same time; if {dead.name} needs another one to be up, say so with {remedy}"
