"""How the parts of a node are put together: who holds what, and who is told of what.

Invariant: each part is made once, and everything that two parts must agree on is the same object in both.
"""

from collections.abc import Iterable

from cutheal.nodecore.config import NodeConfig, Profile
from cutheal.nodecore.core.agenda import Every, Heartbeats, Outward
from cutheal.nodecore.core.distro import initial_load, verify
from cutheal.nodecore.core.distro.merging import ListMerging, NacosMembers
from cutheal.nodecore.core.distro.sync import Sync
from cutheal.nodecore.core.health_checks import Health, InstanceChecks
from cutheal.nodecore.core.members import Members
from cutheal.nodecore.core.naming import instances, push
from cutheal.nodecore.core.naming.services import Services, Switches
from cutheal.nodecore.core.persistent.state_machines import Projection
from cutheal.nodecore.core.store import DatumStore, HybridClock, Replica, ResourceType


class NodeParts:
    """The parts of one node, made of the same as `Node`."""

    def __init__(self, config: NodeConfig, resources: Iterable[ResourceType], clock_offset_s: float) -> None:
        self.config = config
        self.has_cp = config.raft_port is not None
        limits, timings = config.limits, config.timings.scaled(config.time_scale)
        self.timings = timings
        own = config.address or f"{config.host}:{config.client_port}"
        everywhere = config.profile is Profile.CORRECTED
        owed: list[str] = []
        out = self.out = Outward()
        members = self.members = Members(own, config.members, limits.reports_failed_until_down)
        beats, clock = Heartbeats(members.owns), HybridClock(own, clock_offset_s)
        replica = self.replica = Replica(out, DatumStore(resources), beats, clock, everywhere, owed)
        sync = self.sync = Sync(out, replica, members, timings, limits, owed)
        sync.set_members(members.others)
        common = (out, replica, members, sync, timings)
        merging = self.merging = ListMerging(replica, members, timings)
        load = self.load = initial_load.InitialLoad(*common, merging, owed)
        every_s, keys_max = Every(timings.verify_s), limits.sync_batch_keys_max
        self.verification = verify.Verification(*common, merging, load, keys_max, every_s)
        switches = self.switches = Switches(timings)
        self.expiry = instances.Expiry(*common, switches, Every(timings.judge_s), everywhere)
        self.pushes = push.Pushes(out, timings, limits.subscribers_max, switches)
        projection = self.projection = Projection(out)
        services = self.services = Services(out, replica, projection, members, sync, everywhere)
        self.naming = instances.InstanceRequests(replica, sync, self.pushes, services, switches)
        self.health = Health(out, members, projection, services, switches, timings.report_timeout_s)
        flipped = self.health.changed
        self.probing = InstanceChecks(out, members, projection, switches, timings, services, flipped)
        self.foreign = NacosMembers(out, replica, members, timings.report_timeout_s)
