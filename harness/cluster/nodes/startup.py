"""The deadline for a node's start, and the messages about a start that is slow or has timed out.

A readiness check yields a `View` of the node's state, or a string that says why the node did not respond.
"""

from collections.abc import Callable

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.nodes.addresses import wrong_address_hint
from cutheal.harness.cluster.nodes.state import NodeState
from cutheal.harness.machine.logs.node_log import NodeLog
from cutheal.harness.machine.logs.watched_logs import WatchedLogs
from cutheal.harness.plan.cluster_plan import ClusterPlan
from cutheal.harness.plan.node_spec import NodeSpec
from cutheal.harness.programs.protocol import Rejection, View
from cutheal.output.excerpt import LINE_CHARS_MAX, excerpt, excerpt_of_lines

READY_WITHIN_S = 200.0
"""The scaled seconds that a node has to start, unless its program sets a limit."""

FIRST_PROGRESS_REAL_S = 10.0
"""A slow start reports what it is waiting for after this time, and again whenever the time has doubled."""

LOG_TAIL_LINES = 5


def boot_timeout_s(nodes: NodeSpec | ClusterPlan, time_scale: float) -> float:
    """Return the number of scaled seconds that a node, or any node of a plan, has to become ready."""
    return READY_WITHIN_S if nodes.boot_real_s is None else nodes.boot_real_s / time_scale


def with_progress[T](
    is_ready: Callable[[T], bool],
    goal: str,
    describe: Callable[[T], str],
    on_progress: Callable[[str], None],
    logs: WatchedLogs,
) -> Callable[[T], bool]:
    """Wrap a readiness predicate, so that it also reports progress while the node is slow to start."""
    start = monotonic()
    next_report_real_s = FIRST_PROGRESS_REAL_S

    def check_and_report(view: T) -> bool:
        nonlocal next_report_real_s
        if is_ready(view):
            return True
        if monotonic() - start > next_report_real_s:
            line = f"still waiting for {goal}, after {next_report_real_s:g} s: {describe(view)}"
            on_progress(logs.with_most_repeated(excerpt(line, LINE_CHARS_MAX)))
            next_report_real_s *= 2
        return False

    return check_and_report


def startup_status(node: NodeState, view: View | str) -> str:
    """Explain in one line why the node is not ready yet."""
    return wrong_address_hint(node) or summarize_view(view)


def boot_timeout_hint(node: NodeState, view: View | str, within_s: float) -> str:
    """Return lines to append to the message of a wait for a node's start, with the remedies that suit it."""
    if isinstance(view, Rejection):
        return "\nthe node is up, but rejects that request; correct the path, or the route that serves it"
    spec = node.spec
    hints = [_readiness_hint(node, view)]
    # A test's own wait may have a shorter deadline, which `boot_real_s=` does not change.
    if spec.boot_real_s and within_s >= boot_timeout_s(spec, node.log.timeouts.time_scale):
        limit = f"it has {spec.boot_real_s:g} s to start"
        if node.part:
            hints.append(f"{limit}, which is the boot_real_s= in the description of {node.part}")
        else:
            hints.append(f"{limit}; set boot_real_s= on its program to allow more")
    return "".join(f"\n{hint}" for hint in hints if hint)


def _readiness_hint(node: NodeState, view: View | str) -> str | None:
    """Return why this kind of node may fail its readiness check although nothing is wrong with it."""
    hint = node.spec.readiness_hint
    if hint is None or node.part or view != hint.unmet or wrong_address_hint(node):
        return None
    return hint.text


def summarize_view(view: View | str) -> str:
    """Return a node's view, or the reason why it has none, as one line."""
    if isinstance(view, str):
        return view
    return "; ".join(view.lines) or ("ready" if view.ready else "not ready")


def last_log_line(name: str, log: NodeLog) -> str:
    """Return a clause with the last line of a node's log, to append to a message."""
    return "".join(f"; {name} logged: {line.strip()}" for line in log.last_lines(1))


def log_tail(name: str, log: NodeLog) -> str:
    """Return the end of a node's log, where a program that fails to start has often explained why."""
    lines = excerpt_of_lines(log.last_lines(LOG_TAIL_LINES)) or ("(nothing)",)
    return "\n".join([f"last lines of {name}:", *(f"    {line}" for line in lines)])
