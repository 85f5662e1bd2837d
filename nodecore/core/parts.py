"""Creates the components of a node and connects them."""

from collections.abc import Iterable

from cutheal.nodecore.config import NodeConfig, Profile, VerifyBy
from cutheal.nodecore.core.distro.initial_load import InitialLoad
from cutheal.nodecore.core.distro.merging import ListMerger
from cutheal.nodecore.core.distro.service_status import ServiceStatusReporter
from cutheal.nodecore.core.distro.sync import SyncSender
from cutheal.nodecore.core.distro.verify import Verifier
from cutheal.nodecore.core.effect_buffer import EffectBuffer
from cutheal.nodecore.core.health_checks import HealthChecker
from cutheal.nodecore.core.health_replication import HealthReplicator
from cutheal.nodecore.core.heartbeats import Heartbeats
from cutheal.nodecore.core.hybrid_clock import HybridClock
from cutheal.nodecore.core.members import MemberTable
from cutheal.nodecore.core.naming.expiry import InstanceExpiry
from cutheal.nodecore.core.naming.instances import InstanceRequests
from cutheal.nodecore.core.naming.push import PushService
from cutheal.nodecore.core.naming.services import ServiceCatalog
from cutheal.nodecore.core.naming.switch_state import SwitchState
from cutheal.nodecore.core.persistent.persistent_view import PersistentView
from cutheal.nodecore.core.replica import Replica
from cutheal.nodecore.core.store import DatumStore, ResourceType
from cutheal.nodecore.core.timers import PeriodicTimer


class NodeParts:
    """The components of one node. Each is created once, and shared by all that depend on it."""

    def __init__(self, config: NodeConfig, resources: Iterable[ResourceType], clock_offset_s: float) -> None:
        self.config = config
        self.has_cp = config.raft_port is not None
        self.timings = timings = config.timings.scaled(config.time_scale)
        limits = config.limits
        address = config.address or f"{config.host}:{config.client_port}"
        is_corrected = config.profile is Profile.CORRECTED
        uses_versions = config.verify_by is VerifyBy.VERSIONS

        self.effects = effects = EffectBuffer()
        self.members = members = MemberTable(
            address, config.members, limits.reports_failed_until_down, uses_versions=uses_versions
        )
        self.switches = switches = SwitchState(timings)

        # Distro. `InitialLoad` changes this list in place, and the replica and the sender read it.
        merges_owed: list[str] = []
        heartbeats = Heartbeats(members.owns)
        clock = HybridClock(address, clock_offset_s)
        self.replica = replica = Replica(
            effects, DatumStore(resources), heartbeats, clock, is_corrected, merges_owed
        )
        self.sync = sync = SyncSender(effects, replica, members, timings, limits, merges_owed)
        sync.set_members(members.others)
        self.merger = merger = ListMerger(replica, members, timings)
        self.load = load = InitialLoad(effects, replica, members, sync, timings, merger, merges_owed)
        verify_timer = PeriodicTimer(timings.verify_s)
        self.verifier = Verifier(
            effects, replica, members, sync, timings, merger, load, limits.sync_batch_keys_max, verify_timer
        )
        self.status_reporter = ServiceStatusReporter(effects, replica, members, timings.report_timeout_s)

        # The registry.
        self.persistent_view = view = PersistentView(effects)
        self.services = services = ServiceCatalog(effects, replica, view, members, sync, is_corrected)
        self.pushes = PushService(effects, timings, limits.subscribers_max, switches)
        self.instances = InstanceRequests(replica, sync, self.pushes, services, switches)
        expiry_timer = PeriodicTimer(timings.judge_s)
        self.expiry = InstanceExpiry(
            effects, replica, members, sync, timings, switches, expiry_timer, is_corrected
        )

        # The health of persistent instances.
        self.health_replicator = HealthReplicator(
            effects, members, view, services, switches, timings.report_timeout_s
        )
        self.health_checker = HealthChecker(
            effects, members, view, switches, timings, services, self.health_replicator.on_health_changed
        )
