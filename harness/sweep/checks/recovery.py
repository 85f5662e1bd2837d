"""The checks of a deep sweep, which concern what a client does after its fault has ended."""

from collections.abc import Sequence

from cutheal.harness.sweep.checks.suspects import FAULT_PHRASES, Suspect
from cutheal.harness.sweep.interception.records import ClientReaction
from cutheal.harness.sweep.results import FindingKind
from cutheal.harness.sweep.runs import Run


def misdelivered_reply(late: Run, second_run: Run | None, other_faults: Sequence[Run]) -> Suspect | None:
    """The client reused a connection that owed a reply, and then failed in a way that no other fault causes.

    A client that pipelines also reuses the connection, but it fails as it does when the reply is lost.
    """
    if late.faulted is None or late.faulted.record.reaction is not ClientReaction.SENT_AGAIN:
        return None
    is_new_failure = late.outcome == "failed" and all(
        late.failures[:1] != run.failures[:1] for run in other_faults
    )
    if not is_new_failure and not (second_run and second_run.outcome == "failed"):
        return None
    failed_run = late.test if is_new_failure else f"the next run of {late.test}"
    explanation = (
        "the client stopped waiting for the reply, and sent another request on the same connection",
        f"that request got the late reply, and {failed_run} failed",
    )
    return Suspect(FindingKind.MISDELIVERED_REPLY, late, explanation, needs_second_run=not is_new_failure)


def no_recovery(run: Run) -> Suspect:
    """Describe a test that keeps failing after a fault, but passes in a new process."""
    assert run.fault is not None
    explanation = (
        f"one request {FAULT_PHRASES[run.fault]}, and the client did not recover",
        f"{run.test} then keeps failing in the same process, and passes in a new one",
    )
    return Suspect(FindingKind.NO_RECOVERY, run, explanation, needs_second_run=True)
