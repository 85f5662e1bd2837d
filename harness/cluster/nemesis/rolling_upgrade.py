"""The new programs of a nemesis block, and the step that upgrades one node."""

from collections.abc import Callable, Sequence
from functools import partial

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.harness.machine.waits.waiting import WaitTimeout
from cutheal.harness.programs.protocol import Capability, Program, ProgramError, require
from cutheal.harness.resolver.clusters import Description
from cutheal.harness.resolver.upgrades import nodes_meant

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


def plan_upgrades(nodes: Sequence[Node], upgrade_to: Description | None) -> dict[str, Program]:
    """Return the new program of each node that does not run it yet. No node is affected.

    Raises:
        ProgramError: A program does not fit its node, or there is nothing to upgrade.
        Unsupported: A node cannot be restarted.
    """
    if upgrade_to is None:
        return {}
    programs = {}
    meant = nodes_meant([node.state.spec for node in nodes], upgrade_to)
    for node in nodes:
        if node.name in meant and node.condition is not ProcessState.DONE:
            program = node.lifecycle.prepare_upgrade(upgrade_to).program
            if program is not node.program:
                require(node.program, Capability.RESTART, "cluster.nemesis(upgrade_to=...)")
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
