"""What a search asks of one run of a test. Bundles store requests, so the JSON field names are pinned."""

from typing import Literal

from msgspec import UNSET, Struct, UnsetType

from cutheal.harness.cluster.reuse.age import ClusterAge
from cutheal.harness.faults.schedule import Schedule

ALL_KINDS = ("all",)
"""The value of `RunRequest.faults` that selects every fault kind that the cluster supports."""

Focus = Literal["partition", "restarts"]


class RunRequest(Struct, frozen=True, kw_only=True):
    """Asks a worker to run the test once. With the defaults, the test runs as it is written.

    Args:
        schedules: The schedules that replace those of the `cluster.nemesis()` blocks, in order.
        seed: The random seed for blocks that `schedules` does not cover.
        client_seed: A seed for the clients' operations, which is combined with that of their plan unless
            it is 0.
        fault_free: Whether the blocks inject no faults. They still last as long as usual.
        node_count: The size of the cluster, or 0 to keep the size that the test asks for.
        seeded_bug: The name of a bug that `cutheal sensitivity` seeds in nodecore.
        source: The source code of a function to run instead of the test function.
        locate_only: Whether to report the test's file and name without running it.
        add_restarts: Whether blocks that name no fault kinds also sample `all-kill` and `kill-often`.
        allow_shortcuts: Whether the cluster may be reused from an earlier run, and may be accelerated.
        age: The age to which a new cluster is brought before the run.
        faults: The fault kinds that replace those of the blocks. See also `ALL_KINDS`.
        aim_at_leader: Whether the blocks' partitions, kills and pauses target the leader: `always`, or
            `if-declared`, which means only if the program has `leader=`.
        targets: The nodes that replace the `nodes=` of the blocks.
        focus: The only kind, or group of kinds, that blocks sample if they name no kinds and support it.

    """

    schedules: tuple[Schedule, ...] | None = None
    seed: int | None = None
    client_seed: int = 0
    fault_free: bool = False
    node_count: int = 0
    seeded_bug: str = ""
    source: str = ""
    locate_only: bool = False
    add_restarts: bool = False
    allow_shortcuts: bool = False
    age: ClusterAge | None = None
    faults: tuple[str, ...] = ()
    aim_at_leader: Literal["always", "if-declared"] | UnsetType = UNSET
    targets: tuple[str, ...] | UnsetType = UNSET
    focus: Focus | UnsetType = UNSET


UNMODIFIED = RunRequest()
"""The request to run a test exactly as it is written."""
