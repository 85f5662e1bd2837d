"""The arguments that narrow a cut or a trigger down to one port or to single requests."""

from typing import NamedTuple

from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.selector import (
    DELAYING_KINDS,
    Direction,
    Matching,
    Selector,
    Times,
    check_selective_kind,
    make_selector,
)

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class CutScope(NamedTuple):
    """The arguments `port`, `matching`, `times`, `after` and `direction`, as the test has given them."""

    port: int | None
    matching: Matching | None
    times: Times | None
    after: int | None
    direction: Direction | None = None

    def selector_for(self, cut: Cut) -> Selector | None:
        """Return which requests a cut applies to, or None for all traffic. Raises ValueError."""
        selector = make_selector(self.matching, self.times, self.after)
        if selector is not None:
            check_selective_kind(cut)
        if self.direction is not None and (selector is None or cut.kind not in DELAYING_KINDS):
            raise ValueError(
                "between nodes, direction= applies to slow and hold with matching=, times= or after="
            )
        if self.direction not in (None, "requests"):
            raise ValueError(
                f"direction: expected 'requests', got {self.direction!r}; only a link can delay one reply"
            )
        return selector
