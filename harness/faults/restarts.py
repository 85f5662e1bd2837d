"""When a node that a schedule has taken down may be started again.

A server that cannot start on a full or failing disk has no bug. So a restart waits for the faults that would
make the start fail, and the schedule itself stays as it was generated.
"""

from cutheal.harness.faults.schedule import AllPower, Disk, Fault, Kill, Power, Rot, Upgrade

Outage = Kill | Power | AllPower | Rot | Upgrade
"""The faults that end with a restart."""


def delays_restart(active: Fault, outage: Fault) -> bool:
    """Return whether the restart that ends `outage` must wait until `active` has ended."""
    if isinstance(outage, Rot):
        # A node may rightly refuse its corrupted files, and then gets them back intact. That refusal is only
        # observed while `restart` waits for the node, which it does only in an otherwise healthy cluster.
        return not isinstance(active, Rot)
    if not isinstance(outage, Outage) or not isinstance(active, Disk):
        return False
    return isinstance(outage, AllPower) or active.node == outage.node
