"""The round that runs a function of the test as a scenario."""

from collections.abc import Callable

from cutheal.execution.coroutines import resolve_awaitable
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.judging.moments import Event
from cutheal.harness.cluster.replication.staging.scenario_run import ScenarioRun
from cutheal.harness.cluster.replication.staging.stage import Stage
from cutheal.harness.machine.processes.process import ProcessState
from cutheal.outcomes.verdicts import Case

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

OwnScenario = Callable[[ScenarioRun], object]


def run_function(function: OwnScenario, stage: Stage, *_: Node) -> None:
    """Call the function, end the faults that it has left except for its kills, and compare the nodes."""
    run, name = ScenarioRun(stage), stage.verdict.result.scenario
    earlier_count = len(stage.client.history.snapshot().faults)
    with stage.short_round(Event.IN_FUNCTION.of(name)):
        resolve_awaitable(function(run))
    stage.course.moment = Event.AFTER_FUNCTION.of(name)
    stage.store.parts.faults.heal()
    for node in stage.store.parts.nodes:
        if node.condition is ProcessState.PAUSED:
            node.resume()
    if len(stage.client.history.snapshot().faults) == earlier_count:
        stage.verdict.observe(
            Case.UNSTARTED_FAULT,
            "the function has injected no fault and changed no member; do that through the cluster, or use "
            'the scenario "no_fault"',
        )
    run.wait_agreed()
