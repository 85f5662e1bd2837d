"""The messages between a command and the pytest workers that run a test for it.

Each worker connects to the command's Unix socket, receives one `RunRequest` at a time, and responds with a
`RunReport`. Closing the connection ends the worker. The JSON field names of requests are pinned, because
bundles store them.
"""

from contextlib import suppress
from enum import StrEnum
from typing import TYPE_CHECKING

from msgspec import Struct, field, json

from cutheal.harness.cluster.nemesis.run_request import RunRequest
from cutheal.harness.cluster.reuse.age import ClusterAge
from cutheal.harness.faults.roles import FaultStart
from cutheal.harness.faults.schedule import Schedule, SchedulePlan
from cutheal.harness.search.failure_signature import FailureSignature

if TYPE_CHECKING:
    from multiprocessing.connection import Connection


SOCKET_VARIABLE = "CUTHEAL_ORDERS"
"""The environment variable that holds the address of the command's socket."""

BUNDLES_VARIABLE = "CUTHEAL_BUNDLES_OF_RUNS"
"""The environment variable that holds the directory for the bundles of failed runs."""

WORKERS_VARIABLE = "CUTHEAL_LANES"
"""The environment variable that holds the number of workers to fork."""

DEFAULT_BUNDLES_DIR = ".pytest_cache/d/cutheal"
"""The directory of bundles in pytest's cache, relative to the project."""


class RunOutcome(StrEnum):
    """The result of one run of a test."""

    PASSED = "passed"
    FAILED = "failed"
    INCONCLUSIVE = "unproved"
    """The cluster did not start, a fault could not be verified, or the harness lost one of its processes."""
    SKIPPED = "skipped"


class RunReport(Struct, frozen=True, kw_only=True):
    """A worker's report of one run.

    Args:
        reason: The key of the failure's signature. See `FailureSignature`.
        message: The first line of the error, or the reason why the run was inconclusive.
        timed_out_in_stall: Whether the run timed out while the machine was stalled for part of the time.
        is_violation: Whether the run failed because a checker rejected its history.
        is_harness_failure: Whether the run was inconclusive because cutheal itself failed.
        used_shortcuts: Whether the cluster was reused or accelerated.
        speed: The factor by which the cluster's time was accelerated, by the test or by the search.
        speed_reason: Why it was accelerated as much, or not at all. It is empty if no cluster was ready.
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
        clusters_that_fit: How many clusters like the test's have slots at once, or 0 if that is not known.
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
    speed: float = 1.0
    speed_reason: str = ""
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
    clusters_that_fit: int = 0
    features: tuple[int, ...] = field(default=(), name="seen")
    added_kinds: tuple[str, ...] = field(default=(), name="added")
    unsupported_kinds: dict[str, str] = field(default_factory=dict, name="left_out")
    fingerprint: str = ""

    @property
    def is_conclusive(self) -> bool:
        """Whether the test passed or failed."""
        return self.outcome in (RunOutcome.PASSED, RunOutcome.FAILED)

    @property
    def signature(self) -> FailureSignature:
        """The error type and the statement by which this failure is compared with others."""
        return FailureSignature.from_key(self.reason)


def send(connection: Connection, message: RunRequest | RunReport) -> None:
    """Send one message. If the peer is gone, the next `receive` reports that."""
    with suppress(ConnectionError):
        connection.send_bytes(json.encode(message))


def receive[Message](connection: Connection, message_type: type[Message]) -> Message | None:
    """Return the next message, or None if the peer has closed the connection."""
    try:
        return json.decode(connection.recv_bytes(), type=message_type)
    except EOFError, ConnectionError:
        return None
