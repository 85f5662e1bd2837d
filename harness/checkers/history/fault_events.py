"""Pairs the events of the "nemesis" process into faults with a start and an end.

cutheal writes an `invoke` when a fault is verified, and an `ok` when healing begins. Jepsen instead writes
two `info` events for every action of its nemesis, one before and one after. A separate action ends the fault.
"""

import math
from collections.abc import Mapping
from dataclasses import replace

import msgspec

from cutheal.execution.clock import REAL_PACE, Pace
from cutheal.harness.checkers.formatting import format_value
from cutheal.harness.checkers.history import DATA_LOSS, FAULT, PROMISES, SPEED, FaultSpan, Json, Kind
from cutheal.harness.checkers.operation import BadOperation, Value, frozen
from cutheal.harness.checkers.promises import DataLoss, Promises
from cutheal.harness.faults.description_parser import fault_facts
from cutheal.harness.faults.facts import FaultFacts

_JEPSEN_ENDS = {"stop": "start", "start": "kill", "resume": "pause"}
"""Jepsen's actions, and the fault that each ends. In addition, `stop-X` ends `start-X`."""


class FaultEvents:
    """Collects the faults of a history, and what else the nemesis has recorded."""

    def __init__(self) -> None:
        self.pace: Pace = REAL_PACE
        self.promises = Promises()
        self.replica_changes: list[tuple[int, tuple[str, ...]]] = []
        self.losses: list[DataLoss] = []
        self.wipes: list[DataLoss] = []
        self._healed: list[FaultSpan] = []
        self._active: dict[Value, FaultSpan] = {}
        self._jepsen_actions: dict[str, bool] = {}
        """The actions that Jepsen has begun but not completed, and whether each ended a fault."""

    def add(self, kind: str, f: str, event: Mapping[str, Json], time_ns: int) -> None:
        """Process the next event of the nemesis."""
        key, value = event.get("key"), event.get("value")
        if f == SPEED and type(value) in (int, float) and 0 < float(event["value"]) < math.inf:
            self.pace = Pace(event["value"], time_ns)
        elif f == PROMISES:
            self.promises = _convert(PROMISES, value, Promises)
            self.replica_changes.append((time_ns, self.promises.replicas))
        elif f == DATA_LOSS and isinstance(value, str):
            self.losses.append(DataLoss(time_ns, value))
            if self.promises.durable or event.get("wiped") is True:
                self.wipes.append(DataLoss(time_ns, value))
        elif f != FAULT:
            self._add_jepsen_event(f, value, time_ns)
        elif kind == Kind.INVOKE:
            self._begin(frozen(key), str(value), time_ns, _facts_of(event))
        elif not self._end(frozen(key), time_ns, str(value)):
            raise BadOperation(f"the fault {key!r} ends: expected an invoke of it before")

    def spans(self) -> tuple[FaultSpan, ...]:
        """Return all faults, ordered by their start."""
        return tuple(sorted([*self._healed, *self._active.values()], key=lambda span: span.since_ns))

    def _add_jepsen_event(self, f: str, value: Json, time_ns: int) -> None:
        if f not in self._jepsen_actions:
            ended = f.replace("stop-", "start-", 1) if f.startswith("stop-") else _JEPSEN_ENDS.get(f)
            self._jepsen_actions[f] = self._end(ended, time_ns)
            return
        ended_a_fault = self._jepsen_actions.pop(f)
        if not ended_a_fault and (f.startswith("start") or f in _JEPSEN_ENDS.values()):
            self._begin(f, f if value is None else f"{f} {format_value(frozen(value))}", time_ns)

    def _begin(self, key: Value, description: str, time_ns: int, facts: FaultFacts | None = None) -> None:
        if facts is None:
            facts = fault_facts(description)
        self._active[key] = FaultSpan(
            description=description, since_ns=time_ns, until_ns=None, facts=facts, name=description
        )

    def _end(self, key: Value, time_ns: int, final_description: str = "") -> bool:
        """End a fault, and return whether it was active."""
        span = self._active.pop(key, None)
        if span is None:
            return False
        # The final description may add what the fault affected. Other writers put anything there.
        if final_description.startswith(span.description):
            span = replace(span, description=final_description)
        self._healed.append(replace(span, until_ns=time_ns))
        return True


def _facts_of(event: Mapping[str, Json]) -> FaultFacts | None:
    facts = event.get(FAULT)
    return _convert(FAULT, facts, FaultFacts) if isinstance(facts, dict) else None


def _convert[T](name: str, value: Json, kind: type[T]) -> T:
    try:
        return msgspec.convert(value, kind)
    except (msgspec.ValidationError, ValueError) as error:
        raise BadOperation(f"{name}: {error}") from None
