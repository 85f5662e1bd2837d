"""When a node that a schedule has taken down may be started again.

A server that cannot start on a full or failing disk has no bug. So a restart waits for the faults that would
make the start fail, and the schedule itself stays as it was generated.
"""

from cutheal.harness.faults.catalog import CorruptFiles, InjectDiskFault
from cutheal.harness.faults.model import Fault


def delays_restart(active: Fault, outage: Fault) -> bool:
    """Return whether the restart that ends `outage` must wait until `active` has ended."""
    if isinstance(outage, CorruptFiles):
        # A node may rightly refuse its corrupted files, and then gets them back intact. That refusal is only
        # observed while `restart` waits for the node, which it does only in an otherwise healthy cluster.
        return not isinstance(active, CorruptFiles)
    if not outage.ends_with_restart() or not isinstance(active, InjectDiskFault):
        return False
    return active.node in outage.affected_nodes([active.node])
