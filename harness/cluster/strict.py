"""What `--cutheal-strict` does about a cut that affected no traffic."""

from typing import NoReturn

from cutheal.harness.faults.active import ActiveFault
from cutheal.harness.network.proxies.verification.matrix import FaultNotApplied

__tracebackhide__ = True


def raise_no_traffic(fault: ActiveFault) -> NoReturn:
    """Fail the test. In strict mode, this is the `on_no_effect` of every cut between nodes."""
    raise FaultNotApplied.because(
        f"{fault.description} affected no traffic, so it tested nothing (--cutheal-strict); "
        "send a request across the cut while it is active. A client in the test's own process is cut only "
        "inside cluster.host(NAME).enter()"
    )
