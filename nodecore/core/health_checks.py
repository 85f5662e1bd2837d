"""Schedules the active health checks of persistent instances, and evaluates their results (R19)."""

from collections.abc import Callable, Collection

from msgspec import Struct, field

from cutheal.nodecore.config import Timings
from cutheal.nodecore.core.distro_hash import distro_hash
from cutheal.nodecore.core.effect_buffer import EffectBuffer
from cutheal.nodecore.core.members import MemberTable
from cutheal.nodecore.core.model import records
from cutheal.nodecore.core.model.check_results import CheckResult, HealthVerdict, verdict_for
from cutheal.nodecore.core.model.datum_keys import service_of
from cutheal.nodecore.core.model.events import CheckInstance, Probed
from cutheal.nodecore.core.model.records import CheckerKind, Instance, InstanceId
from cutheal.nodecore.core.naming.services import ServiceCatalog
from cutheal.nodecore.core.naming.switch_state import SwitchState
from cutheal.nodecore.core.persistent.persistent_view import PersistentView
from cutheal.nodecore.core.timers import DeadlineQueue

SMOOTHING_FACTORS = {
    CheckerKind.TCP: 0.75,
    CheckerKind.HTTP: 0.85,
    CheckerKind.MYSQL: 0.65,
    CheckerKind.NONE: 0.75,
}
"""The weight of the previous interval in the next one. The rest is the duration of the last check."""


class CheckState(Struct):
    """The progress of the health checks of one instance."""

    key: str
    identity: InstanceId
    name: str
    """The key and the identity as one string."""
    interval_s: float
    consecutive_passes: int = 0
    consecutive_failures: int = 0
    running_probe_id: int | None = None


class HealthChecker(Struct):
    """Checks each persistent instance that this node is responsible for, one check at a time.

    The first check runs after 2 s plus up to 5 s of jitter, so that many instances are not checked at once.
    The jitter comes from a hash of the instance's name. After that, the interval is a moving average of the
    duration of the checks, within fixed bounds.
    """

    _effects: EffectBuffer
    _members: MemberTable
    _persistent_view: PersistentView
    _switches: SwitchState
    _timings: Timings
    _services: ServiceCatalog
    _on_health_changed: Callable[[str], None]
    """Called with the key under which an instance's health has changed."""
    _states: dict[str, dict[InstanceId, CheckState]] = field(default_factory=dict)
    _states_by_name: dict[str, CheckState] = field(default_factory=dict)
    _running: dict[int, str] = field(default_factory=dict)
    """The name of the instance for the ID of each running check."""
    _last_probe_id: int = 0
    deadlines: DeadlineQueue = field(default_factory=DeadlineQueue)

    def track(self, key: str, now: float, changed: Collection[InstanceId] | None = None) -> None:
        """Start and stop checks after a change of a key's owner, of its list, or only of these instances."""
        stored = self._persistent_view.get(key) if self._members.owns(service_of(key)) else None
        states = self._states.pop(key, {})
        if changed is None or stored is None or not states:
            stored = stored or records.Instances()
            changed = [*states, *(instance.identity for instance in stored.instances)]
        for identity in changed:
            is_listed = stored.find(identity) is not None
            if is_listed and identity not in states:
                states[identity] = self._schedule_first(key, identity, now)
            elif not is_listed and (state := states.pop(identity, None)):
                self.deadlines.cancel(state.name)
                del self._states_by_name[state.name]
        if states:
            self._states[key] = states

    def track_all(self, now: float) -> None:
        """Start and stop checks after the ring has changed."""
        for key in sorted({*self._states, *self._persistent_view.sorted_keys()}):
            self.track(key, now)

    def restart(self, key: str, now: float) -> None:
        """Reset the counters and check immediately, because the check settings for a key have changed."""
        for state in self._states.get(key, {}).values():
            state.consecutive_passes = state.consecutive_failures = 0
            if state.running_probe_id is None:
                self.deadlines.schedule(state.name, now)

    def advance(self, now: float) -> None:
        """Start the checks that are due."""
        for name in self.deadlines.pop_due(now):
            self._start_check(self._states_by_name[name], now)

    def on_probed(self, event: Probed, now: float, *, stalled: bool) -> None:
        """Schedule the next check, and evaluate this one unless the node stalled or the settings changed."""
        name = self._running.pop(event.probe_id, None)
        state = None if name is None else self._states_by_name.get(name)
        if state is None or state.running_probe_id != event.probe_id:
            return
        state.running_probe_id = None
        instance = self._persistent_view.find(state.key, state.identity)
        if instance is None:
            return
        checks = self._checks(state)
        state.interval_s = self._next_interval_s(state, checks.checker.kind, event.took_s)
        self.deadlines.schedule(state.name, now + state.interval_s)
        if event.finding.why:
            level = "warning" if event.finding.result is CheckResult.UNABLE else "debug"
            self._log(level, "probe", instance, event)
        if not stalled and checks.checker == event.checker:
            self._evaluate(state, instance, event)

    def _start_check(self, state: CheckState, now: float) -> None:
        instance = self._persistent_view.find(state.key, state.identity)
        if instance is None or state.running_probe_id is not None:
            return
        checks = self._checks(state)
        is_switched_on = self._switches.checks_health_of(service_of(state.key))
        if checks.checker.kind is CheckerKind.NONE or not is_switched_on:
            _, max_interval_s = self._interval_bounds_s(checks.checker.kind)
            self.deadlines.schedule(state.name, now + max_interval_s)
            return
        self._last_probe_id += 1
        state.running_probe_id = self._last_probe_id
        self._running[self._last_probe_id] = state.name
        target = f"{instance.ip}:{checks.port_of(instance)}"
        self._effects.add(
            CheckInstance(self._last_probe_id, target, checks.checker, self._timings.probe_timeout_s)
        )

    def _evaluate(self, state: CheckState, instance: Instance, event: Probed) -> None:
        """Count a result. A hard failure takes effect at once, and others after `check_times` in a row."""
        verdict = verdict_for(event.checker, event.finding)
        if verdict is HealthVerdict.NONE or instance.marked:
            return
        state.consecutive_passes = state.consecutive_passes + 1 if verdict is HealthVerdict.PASSED else 0
        state.consecutive_failures = state.consecutive_failures + 1 if verdict is HealthVerdict.FAILED else 0
        threshold = self._switches.current.check_times
        if not instance.healthy and state.consecutive_passes >= threshold:
            self._change_health(state, instance, event, healthy=True)
        elif instance.healthy and (verdict is HealthVerdict.DOWN or state.consecutive_failures >= threshold):
            self._change_health(state, instance, event, healthy=False)
        elif instance.healthy is (verdict is HealthVerdict.PASSED):
            # The result confirms the health from the registration, which may now be sent to peers.
            self._persistent_view.set_health(state.key, state.identity, healthy=instance.healthy)

    def _change_health(self, state: CheckState, instance: Instance, event: Probed, *, healthy: bool) -> None:
        state.consecutive_passes = state.consecutive_failures = 0
        self._persistent_view.set_health(state.key, state.identity, healthy=healthy)
        self._log("info", "instance_healthy" if healthy else "instance_unhealthy", instance, event)
        self._on_health_changed(state.key)

    def _log(self, level: str, log_event: str, instance: Instance, event: Probed) -> None:
        finding = event.finding
        fields = {"instance": instance.instance_id, "check": event.checker.kind, "found": finding.result}
        self._effects.log(level, log_event, **fields, status=finding.status or "", why=finding.why)

    def _schedule_first(self, key: str, identity: InstanceId, now: float) -> CheckState:
        ip, port, cluster = identity
        name = f"{key}#{ip}#{port}#{cluster}"
        jitter = distro_hash(name) % 1000 / 1000
        interval_s = self._timings.probe_first_s + jitter * self._timings.probe_tcp_max_s
        state = self._states_by_name[name] = CheckState(key, identity, name, interval_s)
        self.deadlines.schedule(name, now + interval_s)
        return state

    def _next_interval_s(self, state: CheckState, kind: CheckerKind, took_s: float) -> float:
        min_s, max_s = self._interval_bounds_s(kind)
        factor = SMOOTHING_FACTORS[kind]
        return min(max_s, max(min_s, factor * state.interval_s + (1 - factor) * took_s))

    def _interval_bounds_s(self, kind: CheckerKind) -> tuple[float, float]:
        timings = self._timings
        match kind:
            case CheckerKind.HTTP:
                return timings.probe_http_min_s, timings.probe_http_max_s
            case CheckerKind.MYSQL:
                return timings.probe_mysql_min_s, timings.probe_mysql_max_s
            case CheckerKind.TCP | CheckerKind.NONE:
                return timings.probe_tcp_min_s, timings.probe_tcp_max_s

    def _checks(self, state: CheckState) -> records.ClusterChecks:
        _, _, cluster = state.identity
        return self._services.metadata_for_key(state.key).checks_of(cluster)
