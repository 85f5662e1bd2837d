"""`ReplicatedStore`: how a system serves as a store of keys, and what it promises as one."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from cutheal.harness.programs.node_plan import NodePlan
from cutheal.harness.programs.protocol import ProgramError
from cutheal.output.excerpt import join_words

FUNCTIONS = ("write", "delete", "read")
LOSS_EVENTS = ("failover", "restart", "wipe", "power_loss", "partition", "backlog", "failed_sync")


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicatedStore:
    """What `cluster.check_replication` and `cluster.check("eventual")` use, unless the test says otherwise.

    Example:
        replicated = ReplicatedStore(functions=REDIS["eventual"], durable=False)
        Clients(connect=connect, store=REDIS, replicated=replicated)

    Args:
        functions: `write`, `delete` and `read`, and perhaps `setup`. A read returns its node's own copy.
        connect: Opens a connection that stays with one node. The default is that of the `Clients`.
        holds_data: Whether the node of a name is part of the store. By default, those that serve clients are.
        conflicts: As in `check_replication`. It applies only to these functions.
        durable: Whether a node keeps its data when it is killed.
        ruled_out: For each scenario that the system's design does not allow, the reason.
        known_losses: For "failover", "restart", "wipe", "power_loss", "partition", "backlog" or
            "failed_sync", how the design loses changes or a replica in that event, and what prevents it. A
            check that finds a loss after the event still fails, and says this.
        crash_problem: Given the nodes just after their start from a crash point, it returns why they need an
            operator by design, or None. Such a point is skipped and counted.
        housekeeping: Given a node, it does at once what the server does after some time anyway, such as a
            checkpoint that recycles its log. "far_behind" calls it before its absent node returns.
        left_out: What no check tests with the system's present settings or client, and how a test can change
            that. The summary of a run has each text once.

    Raises:
        ProgramError: A function is missing, or `known_losses` names another event.
    """

    functions: Mapping[str, Callable[..., Any]]
    connect: Callable[[NodePlan], Any] | None = None
    holds_data: Callable[[str], bool] | None = None
    conflicts: str = "any"
    durable: bool = True
    ruled_out: Mapping[str, str] = field(default_factory=dict)
    known_losses: Mapping[str, str] = field(default_factory=dict)
    crash_problem: Callable[[Sequence[Any]], str | None] | None = None
    housekeeping: Callable[[Any], object] | None = None
    left_out: Sequence[str] = ()

    def __post_init__(self) -> None:
        if missing := [name for name in FUNCTIONS if name not in self.functions]:
            raise ProgramError(
                f"ReplicatedStore: functions: expected write, delete and read, but {missing[0]} is missing"
            )
        if unknown := [event for event in self.known_losses if event not in LOSS_EVENTS]:
            expected = join_words([f'"{event}"' for event in LOSS_EVENTS], "or")
            raise ProgramError(f"ReplicatedStore: known_losses: expected {expected}, got {unknown[0]!r}")
