"""The limits of a cluster's size, time scale and speed, and the validation of its other settings."""

from collections.abc import Mapping
from math import ceil
from numbers import Integral, Real
from typing import Any

from cutheal.execution.clock import SPEED_MAX
from cutheal.harness.nodecore_program.program import CALLS_PER_PAIR_S
from cutheal.harness.plan.cluster_plan import ClusterPlan
from cutheal.harness.plan.growth import why_fixed
from cutheal.harness.programs.protocol import BadSpec, ProgramError
from cutheal.harness.resolver import platform

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

NODES_DEFAULT = 3

NODES_MAX = 20
"""The limit with proxies, whose number grows with the square of the nodes."""

NETNS_NODES_MAX = 50
"""The limit with network namespaces and containers, where one virtual switch connects all nodes."""

TIME_SCALE_MIN = 0.02
TIME_SCALE_DEFAULT = 0.05

CALLS_PER_CORE_AND_SECOND = 350
"""A call costs about 1.5 ms of CPU time on both ends together. This leaves half of each CPU free."""


def check_count(argument: str, count: object, *, minimum: int, netns: bool, is_of_mapping: bool) -> None:
    """Raise BadSpec unless `nodes` or `grow_to` is a number of nodes that a cluster can have."""
    maximum = NETNS_NODES_MAX if netns else NODES_MAX
    if type(count) is int and minimum <= count <= maximum:
        return
    expected = f"an integer from {minimum} to {maximum}"
    if is_of_mapping:
        expected = f"at most {maximum} nodes or services, counting each replica"
    elif argument == "nodes" and type(count) is not int:
        expected += ', or programs such as Compose("compose.yaml")'
    message = f"{argument}: expected {expected}, got {count!r}"
    if type(count) is int and maximum < count <= NETNS_NODES_MAX:
        message += f"; programs with netns=True can have {NETNS_NODES_MAX} nodes"
    raise BadSpec(message)


def check_settings(plan: ClusterPlan) -> None:
    """Raise BadSpec, ProgramError or Unsupported unless a plan's settings are valid and fit its nodes."""
    if plan.grow_to is not None:
        check_count("grow_to", plan.grow_to, minimum=len(plan.nodes), netns=plan.netns, is_of_mapping=False)
        if all(reasons := [why_fixed(plan, name) for name in plan.nodes]):
            raise BadSpec(f"grow_to: {reasons[0]}")
    _check_config(plan, plan.config)
    _check_time(plan)
    if plan.disk not in (True, False):
        raise BadSpec(f"disk: expected True or False, got {plan.disk!r}")
    if plan.disk:
        platform.require_linux("disk=True")
    if names := [spec.name for spec in plan.specs if spec.unix_socket and not spec.part]:
        raise ProgramError(f"unix_socket: {names[0]} is no node of a DistributedSystem; give it a port")


def _check_config(plan: ClusterPlan, config: object) -> None:
    if not isinstance(config, Mapping) or not all(isinstance(name, str) for name in config):
        raise BadSpec(f'config: expected a dict such as {{"timings.verify_s": 10}}, got {config!r}')
    if config and plan.parts:
        raise BadSpec(f"config has no effect on {plan.name}; give the system settings={{...}}")
    if config and plan.template is None:
        raise BadSpec("config cannot be combined with nodes={...}; configure each program, as with env=")


def _check_time(plan: ClusterPlan) -> None:
    if plan.time_scale is not None:
        check_time_scale(plan.time_scale)
    if plan.speed is None:
        return
    check_speed(plan.speed)
    if plan.time_scale is not None:
        raise BadSpec("time_scale cannot be combined with speed, which scales the test's durations too")
    if not plan.netns:
        raise BadSpec(
            f"speed={plan.speed:g}: expected a program with netns=True, got {plan.name}; "
            "without namespaces, use time_scale"
        )
    for system in (part.system for part in plan.parts.values()):
        if plan.speed > system.max_speed:
            raise BadSpec(
                f"speed={plan.speed:g}: expected at most {system.max_speed:g} for {system.name}, "
                f"because {system.why_no_faster}"
            )


def builtin_number(value: Any) -> Any:
    """Convert a NumPy number to a built-in one, which can be serialized into a node's settings."""
    if type(value) in (int, float, bool) or not isinstance(value, Real):
        return value
    return int(value) if isinstance(value, Integral) else float(value)


def check_time_scale(time_scale: float) -> None:
    """Raise BadSpec if a time scale is out of range."""
    if type(time_scale) not in (int, float) or not TIME_SCALE_MIN <= time_scale <= 1:
        raise BadSpec(
            f"time_scale: expected a number from {TIME_SCALE_MIN} to 1 (below, live instances expire from "
            f"scheduling noise alone), got {time_scale!r}"
        )


def check_speed(speed: float) -> None:
    """Raise BadSpec if a speed is out of range. Above the limit, scheduling noise would dominate."""
    if type(speed) not in (int, float) or not 1 <= speed <= SPEED_MAX:
        raise BadSpec(f"speed: expected a number from 1 to {SPEED_MAX}, got {speed!r}")


def min_time_scale(nodes: int, cores: int, calls_per_pair_s: float = CALLS_PER_PAIR_S) -> float:
    """Return the smallest time scale at which the CPUs can carry the background traffic between the nodes.

    The traffic grows with the square of the nodes. At scale 0.05, 20 nodes of the default program make
    3,040 calls per second, and do not even boot on 2 CPUs.
    """
    calls_per_scaled_second = calls_per_pair_s * nodes * (nodes - 1)
    return max(TIME_SCALE_MIN, calls_per_scaled_second / (CALLS_PER_CORE_AND_SECOND * cores))


def check_fits(nodes: int, time_scale: float, cores: int, calls_per_pair_s: float) -> None:
    """Raise BadSpec if a cluster's background traffic would overload this machine."""
    minimum = min_time_scale(nodes, cores, calls_per_pair_s)
    if time_scale < minimum:
        raise BadSpec(
            f"nodes={nodes}: expected time_scale={ceil(minimum * 100) / 100} or more on {cores} CPUs, got "
            f"{time_scale}; the traffic between the nodes would overload the machine"
        )
