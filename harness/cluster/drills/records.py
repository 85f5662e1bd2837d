"""Builds the record of a drill, from which the run's table and the report get their figures."""

from msgspec.structs import replace

from cutheal.harness.cluster.drills.plan import DrillPlan
from cutheal.harness.cluster.drills.results import DrillRecord, DrillVerdict
from cutheal.harness.cluster.drills.staging.system_events import outage_s
from cutheal.harness.cluster.drills.verdict.judgment import Judgment, Transcript
from cutheal.harness.cluster.drills.verdict.observations import Snapshot
from cutheal.harness.cluster.features import ResultRow
from cutheal.harness.cluster.parts import ClusterParts
from cutheal.harness.cluster.waiting.waits import NodeDied
from cutheal.outcomes.verdicts import decide


def of_judgment(
    parts: ClusterParts, plan: DrillPlan, transcript: Transcript, judgment: Judgment
) -> DrillRecord:
    """Return the record of a drill that has reached a verdict."""
    result = judgment.result
    return replace(
        _record(parts, plan, judgment.verdict, transcript.staged.began, transcript.final),
        downtime_real_s=result.downtime_real_s,
        system_downtime_real_s=result.system_downtime_real_s,
        accepted=result.accepted,
        lost=result.lost,
        duplicated=result.duplicated,
        warnings=result.warnings,
        cases=tuple(dict.fromkeys(problem.case.label for problem in decide(judgment.doubts).problems)),
    )


def of_error(
    parts: ClusterParts, plan: DrillPlan, error: Exception, since: float, seen: Snapshot
) -> DrillRecord:
    """Return the record of a drill that an error has ended."""
    verdict = DrillVerdict.EXITED if isinstance(error, NodeDied) else DrillVerdict.INCONCLUSIVE
    return _record(parts, plan, verdict, since, seen)


def row_of(drill: DrillRecord) -> ResultRow:
    """Return the row of a drill in the run's summary."""
    system_down = "-" if drill.system_downtime_real_s is None else f"{drill.system_downtime_real_s:.1f} s"
    return ResultRow(
        "drill", [drill.title, drill.outcome, drill.downtime, system_down, str(drill.errors), drill.work]
    )


def _record(
    parts: ClusterParts, plan: DrillPlan, verdict: DrillVerdict, since: float, seen: Snapshot
) -> DrillRecord:
    return DrillRecord(
        event=plan.event,
        verdict=verdict.value,
        since_ns=round(since * 1e9),
        until_ns=round(seen.at * 1e9),
        errors=sum(bool(call.failure) for call in seen.calls),
        node=None if plan.node is None else parts.deployment.node(plan.node).name,
        for_s=outage_s(parts, plan.for_s) if plan.event == "outage" else None,
    )
