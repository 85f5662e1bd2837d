"""The workload of the model "eventual", which checks only how each key ends.

Later writes would cover up what a fault has done to a key. So the clients leave a key after a few changes.
"""

import threading
from collections import Counter
from collections.abc import Callable
from dataclasses import replace

from cutheal.harness.checkers.history import Call, HistoryWriter
from cutheal.harness.workload.plan import WorkloadPlan
from cutheal.harness.workload.workload import Client, Workload

CHANGES_PER_KEY = 8


class EventualWorkload(Workload):
    """Clients that follow the promises of a replicated store.

    Args:
        plan: As for `Workload`.
        writer: As for `Workload`.
        connect: As for `Workload`.
        renews_keys: Whether `k1` is followed by `k1-2`, `k1-3` and so on.
        owners: If conflicts are avoided, the only node through which each of the plan's keys is changed.
    """

    def __init__(
        self,
        plan: WorkloadPlan,
        writer: HistoryWriter,
        connect: Callable[[int], Client],
        *,
        renews_keys: bool,
        owners: dict[str, str] | None,
    ) -> None:
        super().__init__(plan, writer, connect)
        self._renews_keys = renews_keys
        self._owners = owners
        self._change_counts: Counter[str] = Counter()
        self._counting = threading.Lock()

    def _adapt(self, call: Call, client: Client) -> Call:
        if call.f == "write_many":
            return call
        if self._owners and self._owners[call.key] != client.asks:
            call = Call(f="read", key=call.key)
        with self._counting:
            generation = 1 + self._change_counts[call.key] // CHANGES_PER_KEY
            self._change_counts[call.key] += call.f != "read"
        return replace(call, key=f"{call.key}-{generation}") if self._renews_keys and generation > 1 else call
