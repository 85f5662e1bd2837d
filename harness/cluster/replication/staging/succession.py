"""Waits for the nodes that should take over from a leader, and reports it if they accept no write."""

from cutheal.execution.clock import monotonic
from cutheal.harness.cluster.nodes.node import Node
from cutheal.harness.cluster.replication.staging.stage import Stage
from cutheal.outcomes.verdicts import Case
from cutheal.output.excerpt import join_words

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

ELECTION_MIN = 1 / 20
"""If the other nodes need this long to accept a write, they may have held an election."""

OPERATOR_DELAY = 1 / 6
"""A promotion also fences the old primary, so that gets this long for its writes first."""


def await_successor(stage: Stage, old: Node, *, overlap: bool = True) -> Node | None:
    """Wait until a node has accepted a write in place of one that is cut off or down.

    Return the new leader, or that node if no leader is known. `overlap` is as for `Stage.await_write`.
    """
    leadership = stage.leadership
    if leadership.has_operator:
        stage.wait(OPERATOR_DELAY)
    if leadership.is_of_system:
        within_real_s = stage.timing.election_real_s
        if successor := leadership.fail_over(old, within_real_s):
            stage.note_promotion("in place of the lost leader")
            require_successor_write(stage, successor, old, overlap=overlap)
    else:
        others, began = [node for node in stage.nodes if node is not old], monotonic()
        writer, within_real_s = stage.await_write(others, overlap=overlap), stage.timing.within_real_s
        leadership.has_seen_election |= monotonic() - began > stage.real_s(ELECTION_MIN)
        successor = writer and (leadership.leader(others) or writer)
    if successor is None:
        leadership.irreplaceable.add(old.name)
        _observe_outage(
            stage,
            f"no other node took a write within {stage.timing.format_timeout(within_real_s)} "
            f"without {old.name}; raise within_s=, or pass nodes=[{old.name!r}] if it is a fixed primary",
        )
    return successor


def require_successor_write(stage: Stage, successor: Node, old: Node, *, overlap: bool = True) -> bool:
    """Add one write to the log of a new leader, and return whether that has succeeded."""
    # If `nodes=` leaves the successor out, the write has to go through another node.
    writers = [successor] if successor.name in stage.store.writers else stage.others(old)
    if stage.await_write(writers, overlap=overlap):
        return True
    waited = stage.timing.format_timeout(stage.timing.within_real_s)
    stage.verdict.observe(
        Case.MISSED_ROUND, f"the successor {successor.name} took no write within {waited}; raise within_s="
    )
    return False


def require_majority_write(stage: Stage, killed: Node) -> None:
    """Wait until any node has accepted a write, while only the leader is down and no cut is active.

    Some systems rightly stay unavailable then. If a system says so, the outage is only a fact.
    """
    leadership = stage.leadership
    others, began = [node for node in stage.nodes if node is not killed], monotonic()
    if killed.name in leadership.irreplaceable or stage.await_write(others):
        return
    outage = "a majority took no write after the successor had been killed, although it was up and connected"
    if reason := leadership.why_no_writes_without(killed):
        stage.verdict.note_fact(outage, reason)
        return
    while leadership.is_of_system and monotonic() - began < stage.timing.election_real_s:
        if stage.await_write(others):
            return
    names = join_words([node.name for node in others])
    waited = stage.timing.format_duration(monotonic() - began)
    _observe_outage(stage, f"{outage}; {names} had {waited}; look into its election, or raise within_s=")


def _observe_outage(stage: Stage, text: str) -> None:
    """Only a store that declares a leader has promised a successor."""
    case = Case.NO_SUCCESSOR if stage.leadership.is_declared else Case.UNSTATED_PROMISE
    # The successor may be a node that `nodes=` keeps the check from writing to.
    stage.verdict.observe(case, text, is_doubtful=len(stage.store.writers) < len(stage.store.nodes))
