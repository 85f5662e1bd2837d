"""Makes a whole system compact its log, so that a node has to catch up from a snapshot."""

from functools import partial

from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.staging.stage import Stage
from cutheal.harness.programs.wrapped_errors import is_error_of
from cutheal.outcomes.verdicts import Case
from cutheal.output.excerpt import LINE_CHARS_MAX, excerpt

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


def do_housekeeping(stage: Stage) -> None:
    """Let each running node do at once what it would do after some time anyway, if its system says how."""
    declared = stage.store.choice.declared
    if not (declared and declared.housekeeping):
        return
    housekeeping, errors = declared.housekeeping, []

    def is_done_on(node: Node) -> bool:
        try:
            stage.client.replicas.guarded(f"housekeeping on {node.name}", partial(housekeeping, node))
        except Exception as error:
            if not is_error_of(error, node.program.no_answer):
                raise
            errors.append(f"{node.name}: {error}")
            return False
        return True

    for node in (node for node in stage.nodes if node.is_running):
        if not stage.timing.poll(f"the housekeeping of {node.name}", partial(is_done_on, node)):
            stage.verdict.observe(
                Case.MISSED_ROUND,
                "the housekeeping failed, so the log may not have been shortened; look into its error",
                excerpt(errors[-1], LINE_CHARS_MAX),
            )
