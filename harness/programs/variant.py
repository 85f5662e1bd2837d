"""`Variant`: what follows from the options of a program that can run in several ways."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from cutheal.harness.faults.node_links import Channel
from cutheal.harness.programs.replicated_store import ReplicatedStore

if TYPE_CHECKING:
    from cutheal.harness.programs.distributed import DistributedSystem
    from cutheal.harness.programs.protocol import Observed

SLOTS_PER_NODE = 2
"""A slot stands for one process. The second one is reserved for the clients that a test starts later."""


class Election(NamedTuple):
    """Finds the leader of nodes that report more than a claim, such as their terms and votes.

    Args:
        read_role: Returns a node's role, whose `str` describes it, or the reason why it has reported none.
        decide: Returns the leader's name, or None, given the result of `read_role` for each running node.
    """

    read_role: Callable[[Observed], Any]
    decide: Callable[[Mapping[str, Any]], str | None]


@dataclass(frozen=True, slots=True, kw_only=True)
class Variant:
    """How some nodes run their program. It is fixed when they are created, and outlasts an upgrade.

    Args:
        options: What the nodes get as `NodePlan.options`.
        channels: Further kinds of traffic between the nodes. Each has a named port of its name, and its own
            links. The value makes the format of their probes from the cluster's secret.
        election: How the leader is found. The cluster is then ready only when it has one.
        why_no_leader: The reason why there is certainly no leader, or "" if there may be one.
        why_no_reset: The reason why a reset would not restore the initial state, or "" if it would.
        system: Returns the description of the whole system that the nodes form, for its URL and clients.
        store: What a replication check uses if the test passes no store.
        known_flaws: Advice for a failed test, by a regular expression for the log line that calls for it.
    """

    options: Mapping[str, Any] = field(default_factory=dict)
    channels: Mapping[Channel, Callable[[str], Any]] = field(default_factory=dict)
    election: Election | None = None
    why_no_leader: str = ""
    why_no_reset: str = ""
    system: Callable[[], DistributedSystem] | None = None
    store: ReplicatedStore | None = None
    known_flaws: Mapping[str, str] = field(default_factory=dict)


PLAIN = Variant()
"""The variant of a program that runs in only one way."""
