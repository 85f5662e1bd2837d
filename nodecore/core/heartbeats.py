"""Tracks the time of each ephemeral instance's last heartbeat (R18)."""

from collections.abc import Callable

from msgspec import Struct, field

from cutheal.nodecore.core.model.datum_keys import service_of
from cutheal.nodecore.core.model.records import InstanceChanges, InstanceId, Instances
from cutheal.nodecore.core.timers import DeadlineQueue


class Heartbeats(Struct):
    """The last heartbeat of every instance in the services that this node owns.

    These times are not replicated. A node that takes a service over starts all of its timeouts anew.
    """

    _owns: Callable[[str], bool]
    _last_beats: dict[str, dict[InstanceId, float]] = field(default_factory=dict)
    _timeouts_start: float = 0.0
    deadlines: DeadlineQueue = field(default_factory=DeadlineQueue)
    """The time at which each key must next be checked for timeouts."""

    def track(self, key: str, instances: Instances, now: float) -> None:
        """Track exactly the instances of a changed list. The timeouts of new instances start now."""
        if not self._owns(service_of(key)):
            self.forget(key)
            return
        previous = self._last_beats.get(key, {})
        self._last_beats[key] = {
            instance.identity: previous.get(instance.identity, now) for instance in instances.instances
        }
        self.deadlines.schedule(key, now)

    def track_changes(self, key: str, instances: Instances, changes: InstanceChanges, now: float) -> None:
        """Like `track`, for a list in which nothing else has changed."""
        times = self._last_beats.get(key)
        if times is None or not self._owns(service_of(key)):
            self.track(key, instances, now)
            return
        for identity, instance in changes.items():
            if instance is None:
                times.pop(identity, None)
            else:
                times.setdefault(identity, now)
        self.deadlines.schedule(key, now)

    def forget(self, key: str) -> None:
        """Stop tracking a key."""
        self._last_beats.pop(key, None)
        self.deadlines.cancel(key)

    def record(self, key: str, identity: InstanceId, now: float) -> None:
        """Record a heartbeat."""
        times = self._last_beats.setdefault(key, {})
        times[identity] = max(times.get(identity, now), now)

    def restart_timeouts(self, moment: float) -> None:
        """Restart all timeouts at `moment`, because earlier heartbeats may have missed this node."""
        self._timeouts_start = max(self._timeouts_start, moment)

    def last_beat_at(self, key: str, identity: InstanceId, now: float) -> float:
        """Return the time from which an instance's timeout counts. For an unknown one, that is `now`."""
        return max(self._last_beats.get(key, {}).get(identity, now), self._timeouts_start)
