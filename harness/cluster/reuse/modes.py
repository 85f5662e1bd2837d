"""The ways in which a search changes how clusters are reused. The pool reads them for every test."""

from dataclasses import dataclass
from enum import Enum, auto
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cutheal.harness.cluster.reuse.age import ClusterAge


class ReuseMode(Enum):
    """How the cluster of one test may be prepared for the next."""

    RESET = auto()
    """Reset it to the state of a new cluster, if its program supports that."""
    RESTORE_DATA = auto()
    """Restart each node on the data that it had when the cluster first became ready."""
    KEEP_DATA = auto()
    """Keep it running with its data, as long as it is healthy."""


@dataclass(slots=True)
class Aging:
    """The age that this process is reproducing, if any. A process runs one test at a time.

    A worker of `fixtures.replays` sets it for a run, and the cluster pool then ages the cluster to match.
    """

    age_to_reproduce: ClusterAge | None = None


AGING = Aging()
