"""The messages between a command and the pytest workers that run a test for it.

Each worker connects to the command's Unix socket, receives one `RunRequest` at a time, and responds with a
`RunReport`. Closing the connection ends the worker. The JSON field names are pinned, because requests are
stored in bundles and reports are exchanged with machines that may run another release.
"""

from contextlib import suppress
from enum import StrEnum
from typing import TYPE_CHECKING, Literal, TypeVar

from msgspec import UNSET, Struct, UnsetType, field, json

from cutheal.harness.cluster.nemesis.failure_signature import FailureSignature
from cutheal.harness.cluster.reuse.age import ClusterAge
from cutheal.harness.faults.roles import FaultStart
from cutheal.harness.faults.schedule import MIXES, Schedule, SchedulePlan, uses_roles

if TYPE_CHECKING:
    from multiprocessing.connection import Connection

Message = TypeVar("Message")

SOCKET_VARIABLE = "CUTHEAL_ORDERS"
"""The environment variable that holds the address of the command's socket."""

BUNDLES_VARIABLE = "CUTHEAL_BUNDLES_OF_RUNS"
"""The environment variable that holds the directory for the bundles of failed runs."""

WORKERS_VARIABLE = "CUTHEAL_LANES"
"""The environment variable that holds the number of workers to fork."""

DEFAULT_BUNDLES_DIR = ".pytest_cache/d/cutheal"
"""The directory of bundles in pytest's cache, relative to the project."""

ALL_KINDS = ("all",)
"""The value of `RunRequest.faults` that selects every fault kind that the cluster supports."""


class RunOutcome(StrEnum):
    """The result of one run of a test."""

    PASSED = "passed"
    FAILED = "failed"
    INCONCLUSIVE = "unproved"
    """The cluster did not start, a fault could not be verified, or the harness lost one of its processes."""
    SKIPPED = "skipped"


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

    """

    schedules: tuple[Schedule, ...] | None = None
    seed: int | None = None
    client_seed: int = 0
    fault_free: bool = field(default=False, name="is_calm")
    node_count: int = field(default=0, name="nodes")
    seeded_bug: str = field(default="", name="defect")
    source: str = ""
    locate_only: bool = field(default=False, name="is_look")
    add_restarts: bool = field(default=False, name="has_restarts")
    allow_shortcuts: bool = field(default=False, name="is_quick")
    age: ClusterAge | None = None
    faults: tuple[str, ...] = ()
    aim_at_leader: Literal["always", "if-declared"] | UnsetType = UNSET
    targets: tuple[str, ...] | UnsetType = UNSET


UNMODIFIED = RunRequest()
"""The request to run a test exactly as it is written."""


class RunReport(Struct, frozen=True, kw_only=True):
    """A worker's report of one run.

    Args:
        reason: The key of the failure's signature. See `FailureSignature`.
        message: The first line of the error, or the reason why the run was inconclusive.
        timed_out_in_stall: Whether the run timed out while the machine was stalled for part of the time.
        is_violation: Whether the run failed because a checker rejected its history.
        is_harness_failure: Whether the run was inconclusive because cutheal itself failed.
        used_shortcuts: Whether the cluster was reused or accelerated.
        age: How the cluster differed from a new one when the run began, if it did.
        bundle: The directory with the run's logs, or "" if there is none.
        played: The schedule of each `cluster.nemesis()` block, in the order in which the blocks began.
        starts: For each block, when and on which nodes its faults began.
        had_vacant_role: Whether a fault could not start, because no node had the role that it names.
        plans: For each block, the plan from which other schedules can be generated.
        rounds: For each block, the number of iterations of its loop.
        function: The name of the test, including its parameters.
        file: The path of the test's file.
        module: The name under which that file is imported.
        took_real_s: The duration of the run, including teardown.
        features: Hashes of the distinct log lines and client errors, which guide the novelty search.
        rare_phrases: How often each rare phrase was logged under the nemesis. See `rare_lines.py`.
        added_kinds: The fault kinds that `add_restarts` and `aim_at_leader` added to those of the test.
        unsupported_kinds: If all fault kinds were requested, those that were left out, with the reasons.
        fingerprint: A hash of the logs, histories and outcome of a deterministic run.

    """

    request: RunRequest = field(name="order")
    outcome: RunOutcome
    reason: str = ""
    message: str = ""
    timed_out_in_stall: bool = field(default=False, name="is_late")
    is_violation: bool = False
    is_harness_failure: bool = False
    used_shortcuts: bool = field(default=False, name="is_quick")
    age: ClusterAge | None = None
    bundle: str = ""
    played: tuple[Schedule, ...] = ()
    starts: tuple[tuple[FaultStart, ...], ...] = ()
    had_vacant_role: bool = False
    rare_phrases: dict[str, int] = field(default_factory=dict)
    plans: tuple[SchedulePlan, ...] = ()
    rounds: tuple[int, ...] = ()
    function: str = ""
    file: str = ""
    module: str = ""
    took_real_s: float = 0.0
    features: tuple[int, ...] = field(default=(), name="seen")
    added_kinds: tuple[str, ...] = field(default=(), name="added")
    unsupported_kinds: dict[str, str] = field(default_factory=dict, name="left_out")
    fingerprint: str = ""

    @property
    def is_conclusive(self) -> bool:
        """Whether the test passed or failed."""
        return self.outcome in (RunOutcome.PASSED, RunOutcome.FAILED)

    @property
    def has_roles(self) -> bool:
        """Whether a fault of the run named a role, or the plan of a block can generate one."""
        is_planned = any(kind in MIXES["leader"] for plan in self.plans for kind in plan.faults)
        return is_planned or any(map(uses_roles, self.played))

    @property
    def signature(self) -> FailureSignature:
        """The error type and the statement by which this failure is compared with others."""
        return FailureSignature.from_key(self.reason)


def send(connection: "Connection", message: RunRequest | RunReport) -> None:
    """Send one message. If the peer is gone, the next `receive` reports that."""
    with suppress(ConnectionError):
        connection.send_bytes(json.encode(message))


def receive(connection: "Connection", message_type: type[Message]) -> Message | None:
    """Return the next message, or None if the peer has closed the connection."""
    try:
        return json.decode(connection.recv_bytes(), type=message_type)
    except (EOFError, ConnectionError):
        return None
