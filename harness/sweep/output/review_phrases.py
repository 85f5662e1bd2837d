"""The sentences about a whole sweep and its accepted findings, which several output formats share."""

from cutheal.harness.sweep.output.phrases import Listing
from cutheal.harness.sweep.output.review import Review
from cutheal.harness.sweep.results import FindingKind, SiteStatus
from cutheal.outcomes.verdicts import INCONCLUSIVE, Rating
from cutheal.output.excerpt import pluralize

NO_TRANSACTIONS = (
    "No view of this application runs in one transaction. Committing once for each request, as Django's "
    "ATOMIC_REQUESTS does, prevents partial writes between tables."
)


def verdict(review: Review) -> str:
    """Summarize a sweep, as in `3 new findings with 1 cause; 38 of 40 call sites tried in 25 s`."""
    result = review.result
    tried = len(result.sites_with(SiteStatus.TRIED))
    findings = pluralize(len(review.new_findings), "new finding" if review.accepted else "finding")
    if len(review.new_findings) > 1:
        findings += f" with {pluralize(len(review.new_groups), 'cause')}"
    elif not review.new_findings:
        findings = "no new findings" if review.accepted else "no findings"
    new_gaps, gaps = (len({gap.key for gap in some}) for some in (review.new_gaps, review.gaps))
    if review.rating is Rating.GAP:
        findings = INCONCLUSIVE + (pluralize(new_gaps, "gap") if new_gaps else "the sweep did not finish")
    elif new_gaps:
        findings += f", {pluralize(new_gaps, 'gap')}"
    if accepted := len(review.accepted_findings) + gaps - new_gaps:
        findings += f", {accepted:,} accepted"
    if review.failing_entries:
        findings += f", {len(review.failing_entries):,} accepted without need (--cutheal-sweep-strict)"
    if result.advice:
        findings += f", advice about {pluralize(len(result.advice), 'setting')} (-v)"
    if left_out := [excluded for excluded in result.excluded_tests if excluded.is_unexpected]:
        findings += f"; {len(left_out):,} of {pluralize(result.tests, 'test')} left out"
        findings += f" (first: {left_out[0].failure})" if left_out[0].failure else ""
    coverage = f"{tried:,} of {pluralize(len(result.sites), 'call site')} tried"
    if result.operations:
        complete = sum(operation.is_complete for operation in result.operations)
        coverage = (
            f"{complete:,} of {pluralize(len(result.operations), 'operation')} got every check; {coverage}"
        )
    interrupted = "interrupted; " if result.is_interrupted else ""
    return f"{interrupted}{findings}; {coverage} in {result.duration_real_s:,.0f} s"


def reminder(review: Review) -> str | None:
    """Return the one change that would fix several findings, if there is one."""
    has_partial_write = any(finding.kind is FindingKind.PARTIAL_WRITE for finding in review.new_findings)
    return NO_TRANSACTIONS if has_partial_write and review.result.lacks_transactions else None


def stale_listing(review: Review) -> Listing:
    """List the entries that can be deleted from the file of accepted findings."""
    entries = [str(entry) for entry in review.stale_entries]
    heading = f"{len(entries):,} accepted, and no longer needed: delete from the accepted file"
    return Listing(heading, entries)


def unchecked_listing(review: Review) -> Listing:
    """List the entries that this sweep could not check."""
    entries = [str(entry) for entry in review.unchecked_entries]
    heading = f"{len(entries):,} accepted, and not checked: the code was not tried, or is gone"
    return Listing(heading, entries)
