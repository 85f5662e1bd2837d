"""The resources that all clusters of one pytest worker or command share: launcher, proxies, ports and slots.

`Session.cluster` takes an idle cluster from the pool if one fits. Otherwise it waits for CPU slots, creates
the network, starts the nodes, and waits until they are ready and their links are verified.

A cluster runs in one of two kinds of time. In namespace mode with a `speed`, the nodes' clocks are dilated by
that factor. Otherwise the clocks are real, and `time_scale` shortens the durations that a test names.

A launcher or proxy backend that has died is replaced before the next cluster starts. The launcher cleans up
when the process that created the session exits.
"""

import os
import re
import shutil
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace
from itertools import count
from math import ceil
from pathlib import Path
from random import Random
from threading import Lock

from msgspec import Struct, field

from cutheal.dependencies import CLUSTER, require
from cutheal.execution.clock import is_virtual, monotonic
from cutheal.harness.cluster.cluster import Cluster
from cutheal.harness.cluster.deployment import Deployment
from cutheal.harness.cluster.nodes.startup import boot_timeout_s
from cutheal.harness.cluster.placement import Placement
from cutheal.harness.cluster.reuse.pool import ClusterPool, PooledCluster
from cutheal.harness.cluster.reuse.reset import self_verified_links
from cutheal.harness.cluster.reuse.search_speed import AcceleratedStarts, SpeedChoice
from cutheal.harness.cluster.secret import cluster_secret
from cutheal.harness.cluster.start_order import order_hint
from cutheal.harness.cluster.usage import CheckedKeys, RunMode
from cutheal.harness.cluster.waiting.waits import NodeDied
from cutheal.harness.machine.cpus.cpu_quota import usable_cores
from cutheal.harness.machine.cpus.slots import ExtraSlots, Slots, capacity_for
from cutheal.harness.machine.cpus.stall_canary import Canary
from cutheal.harness.machine.cpus.starvation import StarvationMonitor
from cutheal.harness.machine.kernel.linux import raise_open_file_limit
from cutheal.harness.machine.launcher.launcher_client import Launcher
from cutheal.harness.machine.processes import LauncherDied, LaunchRefused, RunDirectory, run_directories
from cutheal.harness.machine.sockets.open_connections import connected_to
from cutheal.harness.machine.sockets.ports import Reservations
from cutheal.harness.machine.waits.timeout_policy import TimeoutPolicy
from cutheal.harness.network.interface import Network
from cutheal.harness.network.modes import require_proxies
from cutheal.harness.network.proxies.backend_process import BackendProcess
from cutheal.harness.network.proxies.backends import Backend
from cutheal.harness.network.proxies.link_network import LinkNetwork
from cutheal.harness.network.proxies.session_backends import SessionBackends
from cutheal.harness.network.proxies.toxiproxy_api import LinkServerDied, ToxiproxyApi
from cutheal.harness.plan.cluster_plan import ClusterPlan
from cutheal.harness.programs.protocol import ProgramError, Unsupported, View
from cutheal.harness.programs.variant import SLOTS_PER_NODE
from cutheal.harness.resolver import settings
from cutheal.harness.resolver.clusters import prepare

# ruff: noqa: PLC0415 - an optional part is imported when a test first uses it

ACCELERATED_STARTS = "accelerated-starts"
"""A file in the run's directory, in which the workers of a search count the starts of their clusters."""

SLOTS_DIRECTORY = "slots"
"""The subdirectory of the run's directory through which its workers share the slots."""

_CLUSTER_PROXY_NAME = re.compile(r"k\d+-")
"""The prefix of the proxies of our clusters, which are named k1, k2, and so on. Others belong to the test."""


class SessionOptions(Struct, frozen=True, kw_only=True):
    """The settings of a session.

    Args:
        directory: This worker's directory. The launcher creates it, and it is removed at the end unless
            `keep` is set.
        run_directory: The directory that all workers of a run share.
        run_owner_pid: The process that removes the run's directory. If it dies first, a launcher does that.
            With None, the last session to end removes it.
        worker: The worker's name in messages.
        links: The proxy backend: `auto`, `toxiproxy` or `embedded`.
        allowed_users: The IDs of further accounts that may connect to its clusters.
        time_scale: Wall-clock seconds per scaled second, for clusters that do not set their own.
        speed: The factor by which time is accelerated in namespace mode. With None, `time_scale` applies.
        seed: The seed for all random choices.
        node_log_level: The log level of every node.
        keep: Whether to keep the directories.
        counts_traffic: Whether to find out if each cut in proxy mode meets traffic.
        environment: Returns the variables for the user's programs in a cluster that starts now.
    """

    directory: Path
    run_directory: Path
    run_owner_pid: int | None = field(default_factory=os.getpid)
    worker: str = "master"
    links: str = "auto"
    allowed_users: tuple[int, ...] = ()
    time_scale: float = settings.TIME_SCALE_DEFAULT
    speed: float | None = None
    seed: int = 0
    node_log_level: str = "info"
    keep: bool = False
    counts_traffic: bool = False
    environment: Callable[[], dict[str, str]] = os.environ.copy


class Session:
    """Starts clusters, one after another or concurrently. Create it in the main thread.

    Raises:
        NoLinkServer: No proxy backend is available. The message names the command that installs one.
        BadSpec: The time scale or the speed is out of range.
        DependencyTooOld: A package that clusters need is too old.
    """

    def __init__(self, options: SessionOptions) -> None:
        require(*CLUSTER)
        settings.check_time_scale(options.time_scale)
        if options.speed is not None:
            settings.check_speed(options.speed)
        self.options = options
        self._clusters_per_owner = Counter[str]()
        self._cluster_numbers = count(1)
        self._deployments: dict[str, Deployment] = {}
        self._closed_nodes: dict[str, str] = {}
        """The name of each node of a closed cluster, by its addresses."""
        self._ports = Reservations()
        self._slots = Slots(options.run_directory / SLOTS_DIRECTORY, self.slots_capacity)
        self.clusters_that_fit = 0
        """How many clusters like the last one that was started have slots at once, or 0 before the first."""
        self.reuse = ClusterPool(self._slots, AcceleratedStarts(options.run_directory / ACCELERATED_STARTS))
        self._canary = Canary()
        self.starvation = StarvationMonitor(self._names_by_pid)
        self._canary_lock = Lock()
        self._backends = SessionBackends(options.links, self._start_backend)
        self._backend_of: dict[str, BackendProcess] = {}
        """The proxy backend of each open cluster in proxy mode, by the cluster's name."""
        self._launcher = self._start_launcher()
        run_directories.remove_stale(options.run_directory.parent)

    @property
    def link_server(self) -> ToxiproxyApi:
        """The client of `link_backend`, with its `backend`, `version` and `api_address`. This starts it."""
        return self._backends.process_of(self._backends.chosen).api

    @property
    def link_backend(self) -> Backend:
        """The proxy backend that was chosen for the latest cluster, and the reason for that choice."""
        return self._backends.chosen

    @property
    def slots_capacity(self) -> int:
        """The number of slots, or node processes, that this machine can run at the session's time scale."""
        return capacity_for(usable_cores(), self.options.time_scale)

    def stalled_s_since(self, monotonic_s: float) -> float:
        """Return the wall-clock seconds for which this machine has stalled since a CLOCK_MONOTONIC time."""
        return self._canary.stalled_s_since(monotonic_s)

    def cluster(
        self,
        plan: ClusterPlan,
        *,
        owner: str,
        on_wait: Callable[[str], None] = lambda _: None,
        on_created: Callable[[Cluster], None] | None = None,
        on_phase_timed: Callable[[str, float], None] = lambda _phase, _real_s: None,
        on_progress: Callable[[str], None] = print,
        placement: Placement | None = None,
    ) -> Cluster:
        """Start a cluster, or reuse an idle one. Return it when it is ready and its links are verified.

        Args:
            plan: The cluster to start.
            owner: The user of the cluster, such as a test's ID.
            on_wait: Receives a message after a second of waiting for slots, and whenever that time doubles.
            on_created: Receives the cluster before it is ready, and must close it. This lets the caller
                inspect a cluster that fails to start. Without it, such a cluster is closed here.
            on_phase_timed: Receives the wall-clock duration of each phase: `slots` and `boot`, or `reuse`.
            on_progress: Receives messages about downloads, such as of an image, and about a slow start.
            placement: That of an earlier cluster, whose addresses this one gets if they are free.

        Raises:
            BadSpec: This machine cannot run that many nodes at this time scale.
            ConditionNotMet: The cluster did not become ready in time. The message has each node's state.
            NodeDied: A node exited while starting. The message has its exit status and last log lines.
            FaultNotApplied: A link does not work.
        """
        __tracebackhide__ = True
        start = monotonic()
        choice = self._speed(plan)
        speed = choice.speed or 1.0
        if placement is None and (pooled := self.reuse.take(plan, speed, self.options.environment())):
            pooled.deployment.seed = self._next_seed(owner)
            mode = replace(pooled.mode, speed_reason=choice.reason)
            cluster = Cluster(pooled.deployment, pooled.release.close, mode, pooled.keys)
            self.reuse.register(cluster, pooled)
            on_phase_timed("reuse", monotonic() - start)
            if on_created is not None:
                on_created(cluster)
            return cluster
        if speed > 1:
            _require_dilation(speed)
        plan = prepare(plan, on_progress)
        time_scale = 1 / choice.speed if choice.speed else self._requested_time_scale(plan)
        settings.check_fits(plan.nodes_max, time_scale, usable_cores(), plan.calls_per_pair_s)
        start = monotonic()
        with ExitStack() as undo:
            slots = self._slots_for(plan, time_scale)
            self.clusters_that_fit = max(1, self.slots_capacity // max(1, slots))
            undo.enter_context(self._slots.take(slots, owner=owner, on_wait=on_wait))
            on_phase_timed("slots", monotonic() - start)
            start = monotonic()
            deployment = self._deploy(plan, owner, on_progress, undo, speed, time_scale, placement)
            release = undo.pop_all()
            mode, keys = self._run_mode(deployment, choice.reason), CheckedKeys()
            cluster = Cluster(deployment, release.close, mode, keys)
        if on_created is not None:
            on_created(cluster)
        try:
            views = self._bring_up(cluster)
        except BaseException:
            for node in deployment.nodes:  # What has kept one node from starting often hits them all.
                node.lifecycle.crashes.report_no_more()
            if on_created is None:
                cluster.close()
            raise
        reset = self.reuse.choose_reset(deployment, views, monotonic() - start, keys)
        pooled = PooledCluster(deployment=deployment, reset=reset, mode=mode, keys=keys, release=release)
        self.reuse.register(cluster, pooled)
        on_phase_timed("boot", monotonic() - start)
        return cluster

    def revive(self) -> str | None:
        """Replace helper processes that have died. Return a message that says so, or None if none had."""
        try:
            if not self._launcher.is_alive:
                return self._replace_launcher()
            networks = [deployment.proxies for deployment in self._deployments.values()]
            messages = [network.revive() for network in networks if network]
            messages += map(self._revive_proxy_backend, list(self._backends.running.values()))
            return "; ".join(filter(None, messages)) or None
        except LauncherDied:  # It died after the check above.
            return self._replace_launcher()

    def leaks(self) -> list[str]:
        """Return one line for each process, proxy or port that a closed cluster left behind."""
        if not self._launcher.is_alive:
            return []
        backends = list(self._backends.running.values())
        expected_pids = {backend.process.pid for backend in backends}
        for deployment in self._deployments.values():
            expected_pids.update(deployment.pids)
        processes = [process for process in self._launcher.processes if process.pid not in expected_pids]
        lines = [f"process {process.name} (pid {process.pid})" for process in processes]
        if not self._deployments:
            lines += [
                f"proxy {name}"
                for backend in backends
                for name in backend.api.proxies()
                if _CLUSTER_PROXY_NAME.match(name)
            ]
            api_addresses = {backend.api.api_address for backend in backends}
            lines += [
                f"reserved port {address}"
                for address in self._ports.addresses
                if address not in api_addresses
            ]
        return lines

    def open_clients(self) -> list[str]:
        """Return the nodes, closed since the last call, to which this process still has a connection."""
        names, self._closed_nodes = self._closed_nodes, {}
        addresses = connected_to(self._ports.pop_released())
        return list(dict.fromkeys(names.get(address, address) for address in addresses))

    def close(self) -> None:
        """Close all clusters, the proxy backend and the launcher, and release the directories and ports.

        The launcher is closed after the directories are removed, so that it removes them if we are killed.
        """
        self._close_clusters()
        self._canary.stop()
        self.starvation.stop()
        self._backends.close()
        if self.options.keep:
            run_directories.keep(self.options.run_directory)
        else:
            self._remove_directories()
        self._launcher.close()
        self._ports.close()

    def _bring_up(self, cluster: Cluster) -> dict[str, View]:
        """Start the remaining nodes in their order, form the cluster, and wait until all of it works."""
        __tracebackhide__ = True
        deployment = cluster.parts.deployment
        within_s = boot_timeout_s(deployment.plan, cluster.time_scale)
        views = None
        try:
            deployment.finish_start(cluster, within_s)
            views = cluster.wait_ready(within_s=within_s)
            if deployment.systems:
                from cutheal.harness.cluster.systems.formation import finish_forming

                finish_forming(deployment, cluster.parts.observations)
        except NodeDied as died:
            from cutheal.harness.cluster.systems.formation import raise_if_rejected

            raise_if_rejected(deployment)
            if hint := order_hint(died, cluster.nodes):
                died.args = (f"{died}\n    {hint}",)
            raise
        finally:
            if cluster.parts.mode.speedup > 1:
                self.reuse.accelerated_starts.record(has_started=views is not None)
        cluster.links.verify(answered=self_verified_links(deployment))
        deployment.node_warnings.on_ready()
        cluster.ready_since = monotonic()
        return views

    def _start_launcher(self) -> Launcher:
        options = self.options
        owner_pid = options.run_owner_pid
        shared = RunDirectory(path=options.run_directory, owner_pid=owner_pid) if owner_pid else None
        launcher = Launcher.start(options.directory, shared=shared, allowed_users=options.allowed_users)
        raise_open_file_limit()  # Probes need many sockets. Nodes keep the user's limit.
        try:
            run_directories.make_private(options.run_directory)
        except BaseException:
            self._remove_directories()
            launcher.close()
            raise
        return launcher

    def _start_backend(self, backend: Backend) -> BackendProcess:
        options = self.options
        return BackendProcess(
            backend, options.directory, self._launcher, self._ports, options.seed, self._restore_links
        )

    def _replace_launcher(self) -> str:
        cause = "the launcher was closed"
        try:
            self._launcher.raise_if_lost()
        except LauncherDied as died:
            cause = str(died)
        self._close_clusters()
        self._backends.close()
        self._launcher.close()
        self._ports.close()
        self._ports = Reservations()
        self._launcher = self._start_launcher()
        return f"{cause}; a new one was started"

    def _revive_proxy_backend(self, backend: BackendProcess) -> str | None:
        try:
            backend.api.proxies()
        except LinkServerDied as died:
            cause = backend.exit_status() or died
            backend.replace()
            message = f"the proxy backend died: {cause}; it was replaced"
            if restored := self._deployments_on(backend):
                message += f" and the links of {len(restored)} cluster(s) restored"
            return message
        return None

    def _restore_links(self, backend: BackendProcess) -> None:
        with ExitStack() as restores:  # Every cluster is restored, even if one of them raises.
            for deployment in self._deployments_on(backend):
                deployment.mark_unreusable("the proxy backend was replaced")
                restores.callback(require_proxies(deployment.links, "a restore").restore, backend.api)

    def _deployments_on(self, backend: BackendProcess) -> list[Deployment]:
        return [
            deployment
            for name, deployment in self._deployments.items()
            if self._backend_of.get(name) is backend
        ]

    def _deploy(
        self,
        plan: ClusterPlan,
        owner: str,
        on_progress: Callable[[str], None],
        undo: ExitStack,
        speed: float,
        time_scale: float,
        placement: Placement | None,
    ) -> Deployment:
        """Create a cluster's network and start its nodes. Add the steps that close it to `undo`."""
        __tracebackhide__ = True
        name = f"k{next(self._cluster_numbers)}"
        directory = self.options.directory / name
        slots = ExtraSlots(self._slots, nodes=plan.nodes_max, per_node=SLOTS_PER_NODE, owner=owner)
        undo.callback(slots.close)
        seed = placement.seed if placement else self._next_seed(owner)
        deployment = Deployment(
            plan,
            timeouts=TimeoutPolicy(time_scale, self._canary),
            links=self._create_network(plan, directory, seed, speed),
            seed=seed,
            log_level=self.options.node_log_level,
            directory=directory,
            launcher=self._launcher,
            ports=self._ports,
            slots=slots,
            environment=self.options.environment(),
            on_progress=on_progress,
        )
        self._deployments[name] = deployment
        self._update_canary()
        if not self.options.keep:
            undo.callback(shutil.rmtree, directory, ignore_errors=True)
        undo.callback(self._close_deployment, name)
        try:
            with self._ports.repeating(placement.reserved if placement else ()) as reserved:
                deployment.start_nodes()
        except (ProgramError, LaunchRefused) as error:  # These are the user's mistakes. Our frames are noise.
            raise error.with_traceback(None) from None
        if not deployment.links.uses_namespaces:
            deployment.placement = Placement(seed, tuple(reserved))
        return deployment

    def _create_network(self, plan: ClusterPlan, directory: Path, seed: int, speed: float) -> Network:
        has_ready_made_system = any(part.is_ready_made for part in plan.parts.values())
        backend = self._backends.choose(has_ready_made_system=has_ready_made_system)
        if has_ready_made_system or plan.netns:
            self._backends.stop_idle_toxiproxy(in_use=list(self._backend_of.values()))
        if plan.netns:
            from cutheal.harness.machine.clocks.dilation import ClusterTime
            from cutheal.harness.network.namespaces.hosts.hosts import Hosts
            from cutheal.harness.network.namespaces.namespace_network import NamespaceNetwork, host_names

            time = ClusterTime.start(speed, has_power_cuts=plan.disk)
            return NamespaceNetwork(
                Hosts(self._launcher, self._ports, directory, seed, time, host_names(plan.specs))
            )
        secret = cluster_secret(seed)
        server = self._backend_of[directory.name] = self._backends.process_of(backend)
        network = LinkNetwork(
            server,
            plan,
            directory=directory,
            channels={channel: probe(secret) for channel, probe in plan.specs[0].variant.channels.items()},
            records_messages=self.options.node_log_level == "debug",
        )
        network.watches_traffic = self.options.counts_traffic
        network.traffic_delay_real_s *= min(1.0, self._requested_time_scale(plan))
        return network

    def _close_clusters(self) -> None:
        for name in list(self._deployments):
            self._close_deployment(name)
        self.reuse.end()

    def _close_deployment(self, name: str) -> None:
        if deployment := self._deployments.pop(name, None):
            for node in deployment.nodes:
                plan = node.plan
                addresses = (node.address, plan.address, plan.peer_address, *plan.ports.values())
                self._closed_nodes.update(dict.fromkeys(addresses, node.name))
            for key, primary in deployment.primaries.items():
                self._closed_nodes[str(primary.for_test)] = str(deployment.systems[key])
            try:
                deployment.close()
            except KeyboardInterrupt:  # The session is about to close, and will finish the job.
                self._deployments[name] = deployment
                raise
        self._backend_of.pop(name, None)
        self._update_canary()

    def _update_canary(self) -> None:
        """Measure stalls only while a cluster is open, because that wakes a thread 50 times per second."""
        with self._canary_lock:  # One thread may close the last cluster while another opens the next.
            if self._deployments:
                self._canary.start()
                self.starvation.start()
            else:
                self._canary.stop()
                self.starvation.stop()

    def _names_by_pid(self) -> dict[int, str]:
        nodes = [node for deployment in list(self._deployments.values()) for node in deployment.nodes]
        started = [node for node in nodes if node.state.last_process is not None]
        return {node.process.root_pid: node.name for node in started if node.process.exit is None}

    def _run_mode(self, deployment: Deployment, speed_reason: str) -> RunMode:
        # The speedup is only what a search adds. If the user asked for a speed, that is the normal speed.
        is_speed_requested = deployment.plan.speed is not None or self.options.speed is not None
        speedup = 1.0 if is_speed_requested else deployment.speed
        return RunMode(speedup=speedup, speed_reason=speed_reason)

    def _slots_for(self, plan: ClusterPlan, time_scale: float) -> int:
        """Return the slots that a cluster takes. With a larger time scale it idles more, and takes fewer."""
        slots = SLOTS_PER_NODE * plan.nodes_max
        capacity_at_its_scale = capacity_for(usable_cores(), time_scale)
        return ceil(slots * min(1.0, self.slots_capacity / capacity_at_its_scale))

    def _next_seed(self, owner: str) -> int:
        """Derive a cluster's seed. It does not depend on other tests, so a test gets the same one alone."""
        self._clusters_per_owner[owner] += 1
        return Random(f"{self.options.seed} {owner} {self._clusters_per_owner[owner]}").getrandbits(64)

    def _speed(self, plan: ClusterPlan) -> SpeedChoice:
        """Return the factor by which a cluster's time is accelerated. Without one, its time scale applies."""
        if plan.speed:
            choice = SpeedChoice(plan.speed, "the test sets speed=")
        elif self.options.speed and plan.netns:
            choice = SpeedChoice(min(self.options.speed, plan.max_speed), "--cutheal-speed is set")
        else:
            choice = self.reuse.search_speed(plan, self._requested_time_scale(plan))
        if not plan.netns:
            return choice._replace(speed=None)
        return SpeedChoice(1.0, "time is virtual") if choice.speed and is_virtual() else choice

    def _requested_time_scale(self, plan: ClusterPlan) -> float:
        return self.options.time_scale if plan.time_scale is None else plan.time_scale

    def _remove_directories(self) -> None:
        """Remove this worker's directory, and the run's too if no other worker has one in it."""
        shutil.rmtree(self.options.directory, ignore_errors=True)
        run_directory = self.options.run_directory
        shared_entries = {SLOTS_DIRECTORY, ACCELERATED_STARTS, run_directories.OWNER_FILE}
        if run_directory.exists() and {path.name for path in run_directory.iterdir()} <= shared_entries:
            shutil.rmtree(run_directory, ignore_errors=True)


def _require_dilation(speed: float) -> None:
    __tracebackhide__ = True
    from cutheal.harness.machine.clocks.dilation import dilation_problem

    if problem := dilation_problem():
        raise Unsupported(f"speed={speed:g}: {problem}")
