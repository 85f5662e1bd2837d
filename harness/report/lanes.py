"""Assigns the processes of a history to the rows ("lanes") of the timeline.

As in Jepsen, a client whose operation is indeterminate continues as a new process, whose number is higher
by the number of clients. Such processes share a lane. Two processes never share one unless the first has
retired. The final reads of a workload get a lane of their own.
"""

import math
from collections.abc import Mapping, Sequence

from cutheal.harness.checkers import Operation, Outcome
from cutheal.harness.checkers.operation import FINAL_READ_PREFIX

_MAX_DIGITS = 100


def assign_lanes(operations: Sequence[Operation]) -> list[list[str]]:
    """Return the processes of each lane, in the order in which they started."""
    started_ns: dict[str, int] = {}
    retired_ns: dict[str, int] = {}
    for operation in operations:
        started_ns.setdefault(operation.process, operation.invoked_ns)
        if operation.outcome is Outcome.INFO and operation.returned_ns is not None:
            retired_ns[operation.process] = operation.returned_ns
    stride = _infer_stride(started_ns, retired_ns)

    lanes: list[list[str]] = []
    lane_of: dict[str, list[str]] = {}
    for process, start_ns in started_ns.items():
        lane = None
        if process.startswith(FINAL_READ_PREFIX):
            lane = next((lane for lane in lanes if lane[0].startswith(FINAL_READ_PREFIX)), None)
        elif _is_number(process) and stride:
            lane = lane_of.get(str(int(process) - stride))
        elif _is_number(process):
            lane = next((lane for lane in lanes if retired_ns.get(lane[-1], math.inf) <= start_ns), None)
        if lane is None:
            lane = []
            lanes.append(lane)
        lane.append(process)
        lane_of[process] = lane
    return lanes


def first_client(lane: Sequence[str]) -> str | None:
    """Return the process after which a lane is named, or None for the lane of the final reads."""
    return None if lane[0].startswith(FINAL_READ_PREFIX) else lane[0]


def _is_number(process: str) -> bool:
    """Return whether a process has a number that could count clients, which a very long one does not."""
    return process.isdecimal() and len(process) <= _MAX_DIGITS


def _infer_stride(started_ns: Mapping[str, int], retired_ns: Mapping[str, int]) -> int | None:
    """Return by how much the number of a client grows when it retires, if the numbers follow such a rule."""
    start_of = {int(process): start for process, start in started_ns.items() if _is_number(process)}
    if not start_of:
        return None
    highest = max(start_of)
    candidates = {highest - int(process) for process in retired_ns if _is_number(process)}

    def fits(stride: int) -> bool:
        successors = [number for number in start_of if number >= stride]
        return all(
            retired_ns.get(str(number - stride), math.inf) <= start_of[number] for number in successors
        )

    return next((stride for stride in sorted(candidates) if stride > 0 and fits(stride)), None)
