"""`ClusterSpec` is the validated, immutable description of the cluster that a test requests."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from math import ceil
from numbers import Integral, Real
from typing import Any

from cutheal.clock import SPEED_MAX
from cutheal.harness.cluster.linux_features import require_linux_if_needed
from cutheal.harness.cluster.proxy_fallback import fall_back_to_proxies
from cutheal.harness.nodecore_program.program import CALLS_PER_PAIR_S, Nodecore
from cutheal.harness.programs.distributed import DistributedSystem
from cutheal.harness.programs.protocol import (
    BadSpec,
    Capability,
    Program,
    Unsupported,
    default_time_scale,
    describe_non_program,
    is_program,
    require,
    uses_netns,
)
from cutheal.harness.programs.system import System, parts_of, program_of
from cutheal.harness.programs.variant import PLAIN, Variant, variant_of

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too

NODES_MAX = 20
"""The limit with proxies, whose number grows with the square of the nodes."""

NETNS_NODES_MAX = 50
"""The limit with network namespaces and containers, where one virtual switch connects all nodes."""

TIME_SCALE_MIN = 0.02
TIME_SCALE_DEFAULT = 0.05

CALLS_PER_CORE_AND_SECOND = 350
"""A call costs about 1.5 ms of CPU time on both ends together. This leaves half of each CPU free."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterSpec:
    """The cluster that a test requests.

    Args:
        nodes: The number of nodes: up to 20, or up to 50 in network namespaces or containers.
        grow_to: The number of nodes that `add_node` may grow it to. Their slots are reserved from the start.
            A user's program can grow only with this.
        time_scale: Wall-clock seconds per scaled second. None means the program's `default_time_scale`, or
            the session's if the program has none.
        config: Further settings of the program, which its nodes get as `NodePlan.config`.
        program: The system under test.
        variant: How the nodes run the program. The default is the program's own.
        disk: Whether each node's data is on a simulated disk, which can lose power.
        speed: The factor by which the nodes' time is accelerated, from 1 to 20. None means the session's.
    """

    nodes: int = 3
    grow_to: int | None = None
    time_scale: float | None = None
    config: Mapping[str, object] = field(default_factory=dict)
    program: Program = field(default_factory=Nodecore)
    variant: Variant = PLAIN
    disk: bool = False
    speed: float | None = None

    def __post_init__(self) -> None:
        for name in ("nodes", "grow_to", "time_scale", "speed"):
            object.__setattr__(self, name, _builtin_number(getattr(self, name)))
        if not is_program(self.program):
            raise BadSpec(f"program: {describe_non_program(self.program)}")
        if self.variant is PLAIN:
            object.__setattr__(self, "variant", variant_of(self.program))
        if self.time_scale is None and self.speed is None:
            object.__setattr__(self, "time_scale", default_time_scale(self.program))
        self._check_count("nodes", self.nodes, minimum=1)
        if self.grow_to is not None:
            self._check_count("grow_to", self.grow_to, minimum=self.nodes)
        self._check_config(self.config)
        self._check_time()
        if self.disk not in (True, False):
            raise BadSpec(f"disk: expected True or False, got {self.disk!r}")
        require_linux_if_needed([self.program], has_disks=self.disk)

    def _check_count(self, argument: str, count: object, *, minimum: int) -> None:
        maximum = NETNS_NODES_MAX if uses_netns(self.program) else NODES_MAX
        if type(count) is int and minimum <= count <= maximum:
            return
        expected = f"an integer from {minimum} to {maximum}"
        if isinstance(self.program, System):
            expected = f"at most {maximum} nodes or services, counting each replica"
        elif argument == "nodes" and type(count) is not int:
            expected += ', or programs such as Compose("compose.yaml")'
        message = f"{argument}: expected {expected}, got {count!r}"
        if type(count) is int and maximum < count <= NETNS_NODES_MAX:
            message += f"; programs with netns=True can have {NETNS_NODES_MAX} nodes"
        raise BadSpec(message)

    def _check_config(self, config: object) -> None:
        if not isinstance(config, Mapping) or not all(isinstance(name, str) for name in config):
            raise BadSpec(f'config: expected a dict such as {{"timings.verify_s": 10}}, got {config!r}')
        if config and parts_of(self.program):
            raise BadSpec(f"config has no effect on {self.program.name}; give the system settings={{...}}")
        if config and isinstance(self.program, System):
            raise BadSpec("config cannot be combined with nodes={...}; configure each program, as with env=")

    def _check_time(self) -> None:
        if self.time_scale is not None:
            check_time_scale(self.time_scale)
        if self.speed is None:
            return
        check_speed(self.speed)
        if self.time_scale is not None:
            raise BadSpec("time_scale cannot be combined with speed, which scales the test's durations too")
        if not uses_netns(self.program):
            raise BadSpec(
                f"speed={self.speed:g}: expected a program with netns=True, got {self.program.name}; "
                "without namespaces, use time_scale"
            )
        for system in (part.system for part in parts_of(self.program).values()):
            if self.speed > system.max_speed:
                raise BadSpec(
                    f"speed={self.speed:g}: expected at most {system.max_speed:g} for {system.name}, "
                    f"because {system.why_no_faster}"
                )

    def require_growth(self, call: str) -> None:
        """Raise Unsupported unless nodes may join and leave. With `grow_to`, a test vouches for that."""
        if parts_of(self.program):
            reason = "a system keeps its number of nodes; use kill() and restart(wipe=True) to replace one"
            raise Unsupported(reason, Capability.GROWTH, call=call)
        if isinstance(self.program, System):
            raise Unsupported(
                "this needs a cluster of one program, as with program=; in nodes={...}, name every node, and "
                "use kill() and restart() for one that is to be absent for a while",
                Capability.GROWTH,
                call=call,
            )
        if self.grow_to is None:
            require(self.program, Capability.GROWTH, call)

    @property
    def names(self) -> tuple[str, ...]:
        """The names of the initial nodes."""
        if isinstance(self.program, System):
            return tuple(self.program.programs)
        return tuple(f"s{number}" for number in range(1, self.nodes + 1))

    @property
    def max_speed(self) -> float:
        """The highest speed that all of its systems allow."""
        return min((part.system.max_speed for part in parts_of(self.program).values()), default=SPEED_MAX)

    @property
    def nodes_max(self) -> int:
        """The number of nodes for which slots are reserved at the start."""
        return self.nodes if self.grow_to is None else self.grow_to

    def variant_of(self, node: str) -> Variant:
        """Return how one node runs its program."""
        if isinstance(self.program, System):
            return variant_of(program_of(self.program, node))
        return self.variant


def spec_of_system(nodes: Mapping[str, Program | DistributedSystem], **keywords: Any) -> ClusterSpec:
    """Return the spec of a cluster with a program for each node name. It uses wall-clock time by default."""
    if "program" in keywords:
        raise BadSpec("program cannot be combined with nodes={...}, which names the program of each node")
    if keywords.get("speed") is None:
        keywords.setdefault("time_scale", 1.0)
    require_linux_if_needed(nodes.values(), has_disks=False)
    system = System(nodes, fall_back_to_proxies(nodes, keywords.get("speed")))
    return ClusterSpec(nodes=len(system.programs), program=system, **keywords)


def _builtin_number(value: object) -> object:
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
