"""Explains why an operation has not recovered: how its calls end, and where its connections lead."""

from collections import Counter
from collections.abc import Sequence
from itertools import takewhile

from cutheal.clock import monotonic
from cutheal.excerpt import pluralize
from cutheal.harness.cluster.drills.caller import Caller, EndedCall
from cutheal.harness.cluster.drills.events import Staged
from cutheal.stacks import describe_blocked

HANGS_AFTER_REAL_S = 1.0

IN_MID_WRITE = (
    "The machine died in the middle of its write. Only a read timeout or TCP keepalives notice that."
)


def explain(caller: Caller, staged: Staged, within_real_s: float, connections: Counter[str]) -> str:
    """Return the message of `NotRecovered` for a caller that has missed the limit."""
    calls = [call for call in caller.calls if call.ended > staged.began]
    busy_since = caller.busy_since or monotonic()
    busy_real_s = monotonic() - busy_since
    # A call that is on its way to the same timeout as the earlier ones does not hang.
    timeout_real_s = max((call.ended - call.began for call in calls if call.failure), default=0)
    hangs = busy_real_s > max(min(HANGS_AFTER_REAL_S, within_real_s), timeout_real_s)
    lines = [
        f"{within_real_s:g} s after {staged.description}, the operation still {'hangs' if hangs else 'fails'}"
    ]
    if failures := _describe_failures(calls):
        lines.append(failures)
    if hangs:
        lines.append(f"For {busy_real_s:.1f} s, a call has been {describe_blocked(caller.stack())}")
        if staged.hold and busy_since < staged.hold.all_waiting_at:
            lines.append(IN_MID_WRITE)
    elif not failures and calls:
        lines.append(f"A call took {max(call.ended - call.began for call in calls):.1f} s.")
    return "\n  ".join([*lines, _describe_connections(connections, staged)])


def _describe_failures(calls: Sequence[EndedCall]) -> str | None:
    failures = [call.failure for call in calls if call.failure]
    if not failures:
        return None
    last = failures[-1]
    alike = len(
        list(takewhile(lambda call: call.failure and call.failure.kind == last.kind, reversed(calls)))
    )
    if alike > 1:
        return f"{alike} calls in a row {last.text}"
    return f"{len(failures)} of {pluralize(len(calls), 'call')} failed, and the last of those {last.text}"


def _describe_connections(connections: Counter[str], staged: Staged) -> str:
    old, new = staged.old, staged.new
    if old is new or not connections[old.name]:
        held = ", ".join(f"{pluralize(count, 'connection')} to {name}" for name, count in connections.items())
        return f"The client has {held or 'no connection to the system'}, and {new.name} takes writes."
    state = "now a replica" if old.is_running else "down"
    return (
        f"The client still has {pluralize(connections[old.name], 'connection')} to {old.name}, "
        f"which is {state}, and {connections[new.name] or 'none'} to {new.name}."
    )
