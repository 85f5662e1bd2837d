"""The new programs of a nemesis block, and the step that upgrades one node."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.machine.processes.waiting import WaitTimeout
from cutheal.harness.programs.protocol import Capability, Program, ProgramError, require
from cutheal.harness.programs.upgrade import NewProgram, new_program_of

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


def plan_upgrades(nodes: Sequence[Node], upgrade_to: NewProgram | None) -> dict[str, Program]:
    """Return the new program of each node that does not run it yet. No node is affected.

    Raises:
        ProgramError: A program does not fit its node, or there is nothing to upgrade.
        Unsupported: A node cannot be restarted.
    """
    if upgrade_to is None:
        return {}
    if isinstance(upgrade_to, Mapping):
        if unknown := sorted(set(upgrade_to) - {node.name for node in nodes}):
            known = ", ".join(node.name for node in nodes)
            raise ProgramError(f"upgrade_to: expected the nodes {known}, got {unknown[0]!r}")
        nodes = [node for node in nodes if node.name in upgrade_to]
    elif len({node.state.group for node in nodes}) > 1:
        raise ProgramError("upgrade_to: the nodes run different programs, so pass a program for each name")
    programs = {}
    for node in nodes:
        program = new_program_of(upgrade_to, node.name)
        if program is not node.program and node.condition is not ProcessState.DONE:
            require(node.program, Capability.RESTART, "cluster.nemesis(upgrade_to=...)")
            node.lifecycle.prepare_upgrade(program)
            programs[node.name] = program
    if not programs:
        raise ProgramError("upgrade_to: no node would be upgraded; pass a program that they do not run yet")
    return programs


def begin_upgrade(node: Node, program: Program) -> Callable[[], None]:
    """Shut a node down as a service manager would, and return the function that starts the new program.

    Many servers require a clean shutdown before an upgrade. One that ignores SIGTERM is killed.
    """
    try:
        node.terminate()
    except WaitTimeout:
        node.kill()
    return partial(node.restart, program=program)
