"""The operations for tests and monitoring: read a node's state or metrics, and reset it."""

from collections import Counter

from cutheal.nodecore.core.model import answers, operations, records
from cutheal.nodecore.core.parts import NodeParts


def state_of(parts: NodeParts, now: float, *, with_data: bool) -> answers.StateAnswer:
    """Return a node's state, optionally with its data and their checksums."""
    store = parts.replica.store
    data = store.datums(store.sorted_keys()) if with_data else ()
    persistent = parts.persistent_view.sorted_keys() if with_data else ()
    return answers.StateAnswer(
        name=parts.config.name,
        address=parts.members.own_address,
        profile=parts.config.profile.value,
        loaded=parts.load.loaded,
        stalled=parts.expiry.is_stalled(now),
        members=parts.members.entries(),
        ring=parts.members.ring,
        pending=parts.sync.pending_count(),
        pending_for=parts.sync.pending_by_member(),
        calls=parts.effects.data_calls_in_flight,
        merges_owed=tuple(parts.load.merges_owed),
        data=data,
        checksums=tuple(store.checksum(datum.key) or "" for datum in data),
        persistent=tuple((key, parts.persistent_view.get(key) or records.Instances()) for key in persistent),
        services=tuple(parts.services.metadata.values()) if with_data else (),
        switches=tuple(parts.switches.cluster_wide.items()),
    )


def metrics_of(parts: NodeParts) -> operations.MetricsAnswer:
    """Return a node's current counts."""
    services = parts.services
    lists = {
        full_name: services.instances(*full_name) or records.Instances() for full_name in services.names()
    }
    owned = [listed for (_, name), listed in lists.items() if parts.members.owns(name)]
    return operations.MetricsAnswer(
        services=len(lists),
        instances=sum(len(listed.instances) for listed in lists.values()),
        services_owned=len(owned),
        instances_owned=sum(len(listed.instances) for listed in owned),
        records=len(parts.replica.store.sorted_keys()),
        pending=parts.sync.pending_count(),
        subscribers=parts.pushes.subscriber_count,
        members=tuple(sorted(Counter(member.state.value for member in parts.members.entries()).items())),
    )


def reset(parts: NodeParts, now: float) -> answers.Done | answers.RefusedAnswer:
    """Discard all data and keep the members, as if the node had just loaded from an empty cluster.

    If old data could come back through this node, the reset is refused and changes nothing.
    """
    has_cp_records = parts.has_cp and bool(parts.persistent_view.sorted_keys() or parts.services.metadata)
    obstacles = {
        "this node has not loaded": not parts.load.loaded,
        "snapshots still have to be merged": bool(parts.load.merges_owed),
        "not every member is UP": parts.members.ring != parts.members.all,
        "this node is recovering from a stall": parts.expiry.is_stalled(now),
        "its switches were changed": parts.switches.current != parts.switches.defaults,
        "it has persistent records, which only the CP protocol can remove": has_cp_records,
    }
    reasons = ", ".join(reason for reason, applies in obstacles.items() if applies)
    if reasons:
        return answers.RefusedAnswer(409, f"not reset: {reasons}")
    if parts.effects.data_calls_in_flight:
        return answers.RefusedAnswer(
            503, "not reset yet: calls that carry data are still in flight; try again"
        )
    parts.replica.reset()
    parts.sync.reset()
    parts.verifier.reset()
    parts.services.reset()
    parts.pushes.reset()
    parts.status_reporter.reset()
    parts.effects.log("info", "reset")
    return answers.Done()
