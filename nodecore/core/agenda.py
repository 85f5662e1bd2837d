"""What a core has to do, and when.

At once: the effects of the event at hand. Later: a period that repeats, a key to look at, an instance that
was last heard of.
"""

import heapq
from collections.abc import Callable

from msgspec import Struct, field

from cutheal.nodecore.core.model.events import CallOutcome, CallPeer, Ended, Lane, LogEvent, NodeEffect
from cutheal.nodecore.core.model.messages import PeerMessage
from cutheal.nodecore.core.model.records import InstanceId, Instances, service_of


class Outward:
    """Collects the effects of the event at hand, and knows what follows when an open call ends.

    Invariant: an id is used for one call only, and each call ends once.
    """

    def __init__(self) -> None:
        self._effects: list[NodeEffect] = []
        self._open: dict[int, tuple[Lane, Ended]] = {}
        self._last_call_id = 0

    def add(self, effect: NodeEffect) -> None:
        """Append an effect."""
        self._effects.append(effect)

    def call(self, target: str, message: PeerMessage, ended: Ended, lane: Lane, timeout_s: float) -> None:
        """Say something to a member; `timeout_s` is real seconds."""
        self._last_call_id += 1
        call_id = self._last_call_id
        self._open[call_id] = (lane, ended)
        self.add(CallPeer(call_id=call_id, target=target, message=message, lane=lane, timeout_s=timeout_s))

    def ended(self, call_id: int, outcome: CallOutcome, now: float) -> None:
        """Do what follows from the end of a call; nothing for one that is not open."""
        _, ended = self._open.pop(call_id, (None, None))
        if ended is not None:
            ended(outcome, now)

    @property
    def open_with_data(self) -> int:
        """How many calls are open by which data or a client's write may yet arrive somewhere."""
        return sum(lane is not Lane.CONTROL for lane, _ in self._open.values())

    def log(self, level: str, event: str, **fields: object) -> None:
        """Append a structured log line."""
        self.add(LogEvent(level=level, event=event, fields=tuple((k, str(v)) for k, v in fields.items())))

    def take(self) -> list[NodeEffect]:
        """Return the effects collected since the last call."""
        effects, self._effects = self._effects, []
        return effects


class Every(Struct):
    """Due once per period from the moment it is first set to, and never twice for one that came late."""

    _period_s: float
    due: float | None = None
    """Real seconds; None until it begins."""

    def take(self, now: float) -> bool:
        """Say whether the time has come; if so, the next is one period later, and after `now`."""
        if self.due is None or now < self.due:
            return False
        following = self.due + self._period_s
        self.due = following if following > now else now + self._period_s
        return True


def earliest(*times: float | None) -> float | None:
    """Return the earliest of the times that are set."""
    first = None
    for time in times:  # each event asks: a generator would take twice as long
        if time is not None and (first is None or time < first):
            first = time
    return first


_REPLACED_MIN = 1000
"""So many moments that were replaced may wait in the heap whatever its size."""


class DueKeys:
    """A moment for each key, in real seconds: periodic work is proportional to what is due."""

    def __init__(self) -> None:
        self._moments: dict[str, float] = {}
        self._heap: list[tuple[float, str]] = []
        """Also holds moments that were replaced since; they are passed over when they are reached."""

    def set(self, key: str, moment: float) -> None:
        """Have a key taken at `moment` and no earlier, whatever was set before."""
        if self._moments.get(key) != moment:
            self._moments[key] = moment
            heapq.heappush(self._heap, (moment, key))

    def forget(self, key: str) -> None:
        """Have a key not taken at all."""
        self._moments.pop(key, None)

    def earliest(self) -> float | None:
        """Return the first moment that is set, None when there is none."""
        while self._heap and self._moments.get(self._heap[0][1]) != self._heap[0][0]:
            heapq.heappop(self._heap)
        return self._heap[0][0] if self._heap else None

    def take(self, now: float) -> list[str]:
        """Return the keys whose moment has come, in key order, and forget them."""
        if len(self._heap) > 2 * len(self._moments) + _REPLACED_MIN:
            self._heap = [(moment, key) for key, moment in self._moments.items()]
            heapq.heapify(self._heap)
        taken: list[str] = []
        while self._heap and self._heap[0][0] <= now:
            moment, key = heapq.heappop(self._heap)
            if self._moments.get(key) == moment:
                del self._moments[key]
                taken.append(key)
        return sorted(taken)


class Heartbeats(Struct):
    """When each instance was last heard of, in real seconds: its judge alone knows, it is no data (R18).

    Of services that others own nothing is kept, for a take-over counts from itself anyway.
    """

    _owns: Callable[[str], bool]
    _last: dict[str, dict[InstanceId, float]] = field(default_factory=dict)
    _counted_from: float = 0.0
    due: DueKeys = field(default_factory=DueKeys)
    """When a judge must look at a key next: at once when its list has changed."""

    def adopt(self, key: str, instances: Instances, now: float) -> None:
        """Take note of a list: new instances count from now, those that are gone are forgotten."""
        if not self._owns(service_of(key)):
            self.forget(key)
            return
        before = self._last.get(key, {})
        self._last[key] = {entry.identity: before.get(entry.identity, now) for entry in instances.instances}
        self.due.set(key, now)

    def forget(self, key: str) -> None:
        """Drop a key."""
        self._last.pop(key, None)
        self.due.forget(key)

    def heard(self, key: str, identity: InstanceId, now: float) -> None:
        """An instance beat."""
        times = self._last.setdefault(key, {})
        times[identity] = max(times.get(identity, now), now)

    def restart_all(self, moment: float) -> None:
        """Count no silence before this moment: beats of then may have gone elsewhere, or unheard."""
        self._counted_from = max(self._counted_from, moment)

    def last(self, key: str, identity: InstanceId, now: float) -> float:
        """Return when an instance was last heard of; one that nobody knows, now."""
        return max(self._last.get(key, {}).get(identity, now), self._counted_from)
