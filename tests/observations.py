"""Reads the observations about a cluster, which otherwise decide the verdict of the test."""

from cutheal.harness.cluster.systems.failover_audit import Failovers
from cutheal.outcomes.verdicts import Case, decide


def take_observed(cluster, *cases):
    """Return the texts of some cases, and forget all observations."""
    return [found.text for found in cluster.parts.take_observations() if found.case in cases]


def take_problems(cluster):
    """Return the cases of the violations and gaps, and forget all observations."""
    return [problem.case for problem in decide(cluster.parts.take_observations()).problems]


def take_unchecked(cluster):
    cluster.parts.observations.extend(cluster.parts.waits.doubtful_data.take(cluster.ready_since))
    return take_observed(cluster, Case.UNCHECKED_DATA)


def take_failover_doubts(cluster):
    cluster.parts.observations.extend(cluster.parts.features[Failovers].before_close())
    return take_observed(cluster, Case.IDLE_FAULT, Case.MISSED_ROUND)


def take_doubtful_exits(cluster):
    cluster.parts.waits.final_check()
    cluster.parts.observations.extend(cluster.parts.waits.review(cluster.ready_since, has_passed=True))
    return take_observed(cluster, Case.FAILED_SERVICE, Case.DETAIL)


def failed_tests(result):
    """Return the names of the tests that have failed in an inner run with `-rf`."""
    return {line.split("::")[1].split()[0] for line in result.outlines if line.startswith("FAILED ")}
