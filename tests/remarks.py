"""Reads the remarks of a cluster, which otherwise go to the summary of the run."""

from cutheal.remarks import RemarkKind


def take_remarks(cluster, *kinds):
    """Return the texts of some kinds, and forget all remarks."""
    return [text for kind, text in cluster.parts.take_remarks() if kind in kinds]


def take_unchecked(cluster):
    return take_remarks(cluster, RemarkKind.UNCHECKED)


def take_failover_doubts(cluster):
    cluster.parts.settle_failovers()
    return take_remarks(cluster, RemarkKind.IDLE_FAILOVER, RemarkKind.IDLE_SUCCESSOR)


def take_doubtful_exits(cluster):
    cluster.parts.waits.final_check()
    return take_remarks(cluster, RemarkKind.SERVER_EXITED)
