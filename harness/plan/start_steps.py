"""The order of a start: some nodes wait for others (`after=`), and some have to be formed (`form=`)."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter

from cutheal.harness.plan.group import Part
from cutheal.harness.plan.node_spec import NodeSpec
from cutheal.harness.programs.protocol import ProgramError

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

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


def start_steps(nodes: Mapping[str, NodeSpec]) -> dict[Step, list[Step]]:
    """Return the steps that bring a cluster up, each with those that have to come before it.

    The nodes that belong to no whole system are its applications, and start when all systems are formed.

    Raises:
        ProgramError: A node waits for one that does not exist, or nodes wait for each other.
    """
    forming = {
        name: Step(part.members, part.members, part=part, is_forming=True)
        for name, spec in nodes.items()
        if (part := spec.part)
    }
    system_nodes, starts = list(forming), {}
    for name, spec in nodes.items():
        implied = [] if spec.part else system_nodes  # An application waits for every system.
        awaited = (*implied, *_awaited_by(spec, nodes))
        starts[name] = Step((name,), tuple(dict.fromkeys(awaited)))
    for name, spec in nodes.items():
        if spec.form and name not in forming:
            names = tuple(other.name for other in nodes.values() if other.form == spec.form)
            forming |= dict.fromkeys(names, Step(names, names, spec.form, is_forming=True))
    steps = {step: [starts[name] for name in step.names] for step in forming.values()}
    for name, step in starts.items():
        # A node cannot wait until its own system is formed, because that takes the node itself.
        systems = [forming[other] for other in step.needs_ready if other in forming]
        steps[step] = [starts[other] for other in step.needs_ready]
        steps[step] += [system for system in systems if name not in system.names]
    try:
        TopologicalSorter(steps).prepare()
    except CycleError as error:
        cycle = " waits for ".join(map(str, reversed(error.args[1])))
        raise ProgramError(f"after: the nodes wait for each other: {cycle}") from None
    return steps


def _awaited_by(spec: NodeSpec, nodes: Mapping[str, NodeSpec]) -> tuple[str, ...]:
    systems = {other.part.key: other.part.members for other in nodes.values() if other.part}
    awaited = tuple(name for key in spec.after for name in systems.get(key, [key]))
    if unknown := [name for name in awaited if name not in nodes]:
        raise ProgramError(f"after: expected nodes among {', '.join(nodes)}, got {unknown[0]!r}")
    if spec.name in awaited:  # Nodes that the rest of their family waits for do not wait for each other.
        return tuple(name for name in awaited if nodes[name].family != spec.family)
    return awaited
