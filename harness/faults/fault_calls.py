"""The calls with which a test starts a scheduled fault, including those that have no cluster command."""

from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from cutheal.harness.faults.commands import MethodCall, command_for
from cutheal.harness.faults.scheduled import Fault, OneWay, OnLog, Partition, SelectedRequests


def call_for(fault: Fault) -> MethodCall:
    """Return the call that starts a timed fault."""
    if isinstance(fault, Partition | OneWay) and fault.requests is not UNSET:
        call = command_for(replace(fault, requests=UNSET)).call
        return call._replace(keywords={**call.keywords, **_selection_keywords(fault.requests)})
    return command_for(fault).call


def source_for(fault: Fault, cluster: str) -> str:
    """Return the Python expression that starts or arms a fault, given the name of the cluster's variable."""
    if not isinstance(fault, OnLog):
        return call_for(fault).text(cluster)
    trigger = MethodCall("on_log", (fault.pattern,), {"after": fault.after} if fault.after else {})
    action = MethodCall(fault.action, (), {} if fault.lasts_s is None else {"for_s": fault.lasts_s})
    return action.text(trigger.text(cluster))


def _selection_keywords(requests: SelectedRequests) -> dict[str, Any]:
    keywords: dict[str, Any] = {"times": requests.times}
    if requests.after:
        keywords["after"] = requests.after
    if (matching := requests.as_matching()) is not None:
        keywords["matching"] = matching
    return keywords
