"""The arguments that narrow a cut or a trigger down to one port or to single requests."""

from typing import NamedTuple, cast

from cutheal.harness.faults.cut import Cut
from cutheal.harness.faults.selector import Matching, Selector, Times, check_selective_kind, make_selector
from cutheal.harness.network.interface import Network
from cutheal.harness.network.namespaces.switch_faults import SwitchFaults

__tracebackhide__ = True  # errors point at the test's own line; --full-trace shows these frames too


class CutScope(NamedTuple):
    """The arguments `port`, `matching`, `times` and `after`, as the test has given them."""

    port: int | None
    matching: Matching | None
    times: Times | None
    after: int | None

    def selector_for(self, cut: Cut) -> Selector | None:
        """Return which requests a cut applies to, or None for all traffic. Raises ValueError."""
        selector = make_selector(self.matching, self.times, self.after)
        if selector is not None:
            check_selective_kind(cut)
        return selector


def require_switch(network: Network, feature: str) -> SwitchFaults:
    """Return the network if it can look into packets. Otherwise raise Unsupported with the remedy."""
    network.require_hosts(feature)
    return cast("SwitchFaults", network)
