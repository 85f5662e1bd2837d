"""Finds the faults of a test that have affected nothing."""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from cutheal.harness.faults.active import ActiveFault
from cutheal.harness.faults.facts import FaultKind
from cutheal.outcomes.verdicts import Case, Observation

_FOR_LINK = "check that the client uses the link's address, and no other that the server advertises"
_FOR_CUT = (
    "while it is active, send a request that the nodes pass on, such as a write, or outlast their heartbeat "
    "with cluster.run_for(). The test's own requests cross no cut, unless it has netns=True and sends them "
    "inside cluster.host(NAME).enter()"
)
_FOR_DISK = "keep the node's files in node.data_dir, and make the node use them"


def idle_faults(faults: Sequence[ActiveFault], *, has_nemesis_stopped_node: bool) -> Iterator[Observation]:
    """Yield a gap for each group of faults in which none had an effect, and a fact for a single idle one.

    It is normal that one of many equal cuts, one node's disk or one fault of a nemesis finds nothing to do.
    """
    groups: defaultdict[object, list[ActiveFault]] = defaultdict(list)
    for fault in faults:
        if not fault.is_exempt:
            groups[_group_of(fault)].append(fault)
    for group in groups.values():
        first = group[0]
        is_idle = all(fault.had_no_effect for fault in group)
        if is_idle and first.is_scheduled and not has_nemesis_stopped_node:
            yield Observation(Case.IDLE_FAULT, f"no fault of the nemesis affected anything; {_advice(first)}")
        elif is_idle and not first.is_scheduled:
            yield Observation(Case.IDLE_FAULT, f"{_describe(first)}; {_advice(first)}")
        else:
            yield from (Observation(Case.DETAIL, _describe(fault)) for fault in group if fault.had_no_effect)
        if not any(fault.had_no_effect is False for fault in group):
            for reason in filter(None, (fault.why_not_counted for fault in group)):
                yield Observation(Case.PLATFORM_LIMIT, f"a cut may have met no traffic: {reason}")


def _group_of(fault: ActiveFault) -> object:
    if fault.is_scheduled:
        return None
    return fault.description if _is_cut(fault) else fault.facts.kind


def _is_cut(fault: ActiveFault) -> bool:
    return bool(fault.edges or fault.facts.link)


def _describe(fault: ActiveFault) -> str:
    if fault.facts.kind is FaultKind.POWER_LOSS:
        return fault.description
    return f"{fault.description} affected {'no traffic' if _is_cut(fault) else 'no call'}"


def _advice(fault: ActiveFault) -> str:
    if fault.facts.link:
        return _FOR_LINK
    return _FOR_CUT if fault.edges else _FOR_DISK
