"""What only observers and test harnesses ask of a node: all that it knows, and to begin again."""

from collections import Counter

from cutheal.nodecore.core.model import answers, operations, records
from cutheal.nodecore.core.parts import NodeParts


def state_of(parts: NodeParts, now: float, *, with_data: bool) -> answers.StateAnswer:
    """Return all that a node knows, with the data and their checksums if they are wanted."""
    store = parts.replica.store
    data = store.datums(store.sorted_keys()) if with_data else ()
    persistent = parts.projection.sorted_keys() if with_data else ()
    return answers.StateAnswer(
        name=parts.config.name,
        address=parts.members.own,
        profile=parts.config.profile.value,
        loaded=parts.load.loaded,
        stalled=parts.expiry.is_stalled(now),
        members=parts.members.entries(),
        ring=parts.members.ring,
        pending=parts.sync.pending(),
        calls=parts.out.open_with_data,
        merges_owed=tuple(parts.load.owed),
        data=data,
        checksums=tuple(store.checksum(datum.key) or "" for datum in data),
        persistent=tuple((key, parts.projection.get(key) or records.Instances()) for key in persistent),
    )


def metrics_of(parts: NodeParts) -> operations.MetricsAnswer:
    """Return the counts of this moment."""
    actual = records.ServerStatus.UP if parts.load.loaded else records.ServerStatus.STARTING
    services = parts.services
    lists = {named: services.instances(*named) or records.Instances() for named in services.names()}
    owned = [listed for (_, name), listed in lists.items() if parts.members.owns(name)]
    return operations.MetricsAnswer(
        status=parts.switches.now.overridden_server_status or actual,
        services=len(lists),
        instances=sum(len(listed.instances) for listed in lists.values()),
        services_owned=len(owned),
        instances_owned=sum(len(listed.instances) for listed in owned),
        records=len(parts.replica.store.sorted_keys()),
        pending=parts.sync.pending(),
        subscribers=parts.pushes.count,
        members=tuple(sorted(Counter(m.state.value for m in parts.members.entries()).items())),
    )


def reset(parts: NodeParts, now: float) -> answers.Done | answers.RefusedAnswer:
    """Bring a node back to the state just after loading, with the members it has, or say why not.

    It is done only where nothing of before can come back by this node; otherwise nothing is changed.
    """
    reasons = {
        "this node has not loaded": not parts.load.loaded,
        "snapshots have still to be merged": bool(parts.load.owed),
        "not every member is UP": parts.members.ring != parts.members.all,
        "this node has stalled and judges nobody yet": parts.expiry.is_stalled(now),
        "its switches were changed": parts.switches.now != parts.switches.defaults,
        "CP has applied records, which only CP can take back": parts.has_cp
        and bool(parts.projection.sorted_keys() or parts.services.metadata),
    }
    why_not = ", ".join(reason for reason, holds in reasons.items() if holds)
    if why_not:
        return answers.RefusedAnswer(409, f"not reset: {why_not}")
    if parts.out.open_with_data:
        return answers.RefusedAnswer(503, "not reset yet: calls that carry data are open; ask again")
    for part in (parts.replica, parts.sync, parts.verification, parts.services, parts.pushes, parts.foreign):
        part.forget_all()
    parts.out.log("info", "reset")
    return answers.Done()
