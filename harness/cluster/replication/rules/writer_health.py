"""Tracks which nodes are worth sending stories to during a fault.

A node may rightly refuse writes during a fault, and each refusal may cost a timeout. So a node that keeps
failing is marked as unavailable, and is sent only an occasional probe.

    UNTRIED --- acknowledged change --------------> ACCEPTING <--- acknowledged change, from any state
    UNTRIED, ACCEPTING --- error -----------------> FAILING
    FAILING --- too many errors in a row ---------> UNAVAILABLE <--- timeout, from any state
"""

from dataclasses import dataclass
from enum import Enum, auto

ERRORS_IN_A_ROW = 3
"""A node that has failed so many requests without an acknowledged change in between is unavailable."""

ERRORS_IN_A_ROW_IF_SHARDED = 10
"""A node that accepts a third of the keys gets so many bad ones in a row less than once in fifty times."""

TIMEOUT_AFTER = 1 / 3
"""A request that fails after more than this fraction of `for_s` counts as a timeout."""


class WriterState(Enum):
    """What the responses of a node have shown since a fault last began or ended."""

    UNTRIED = auto()
    """It has neither acknowledged a change nor failed a request."""
    ACCEPTING = auto()
    """It has acknowledged a change, and has failed nothing since."""
    FAILING = auto()
    """It has failed a request, but is still sent stories."""
    UNAVAILABLE = auto()
    """Another node plays its stories, until it accepts a probe."""


@dataclass(slots=True)
class WriterHealth:
    """The state of one node.

    Args:
        state: It changes only as the diagram at the top of this module shows.
        errors_in_a_row: The errors since the last acknowledged change. It is 0 if the state is UNTRIED or
            ACCEPTING, and below the limit if it is FAILING.
    """

    state: WriterState = WriterState.UNTRIED
    errors_in_a_row: int = 0

    @property
    def is_accepting(self) -> bool:
        """Whether the node has acknowledged a change, and has failed nothing since."""
        return self.state is WriterState.ACCEPTING

    def on_acknowledged(self) -> None:
        """Record that the node has acknowledged a change."""
        self.state, self.errors_in_a_row = WriterState.ACCEPTING, 0

    def on_error(self, *, errors_depend_on_key: bool) -> None:
        """Record a failed request. In a sharded store, that may be due to its key, and so counts less."""
        self.errors_in_a_row += 1
        if self.errors_in_a_row >= (ERRORS_IN_A_ROW_IF_SHARDED if errors_depend_on_key else ERRORS_IN_A_ROW):
            self.state = WriterState.UNAVAILABLE
        elif self.state is not WriterState.UNAVAILABLE:
            self.state = WriterState.FAILING

    def on_timeout(self) -> None:
        """Record a request that has failed only after a long wait, which the check cannot afford again."""
        self.state = WriterState.UNAVAILABLE
